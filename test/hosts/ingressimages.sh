# The images of a stock k3s. It follows imagetools.sh; $3 is CoreDNS.
begin traefik
program "$conda/traefik" /usr/bin/traefik
end

begin coredns
program "$3" /usr/bin/coredns
end

# ServiceLB's pods get a host port, and forward it to the Service that their environment names.
begin servicelb
program "$(command -v nft)" /usr/bin/nft
script /usr/bin/entry 'protocol=$(echo "$DEST_PROTO" | tr A-Z a-z)
nft "table ip lb {
	chain in { type nat hook prerouting priority -100; $protocol dport $SRC_PORT dnat to $DEST_IPS:$DEST_PORT; }
	chain out { type nat hook postrouting priority 100; ip daddr $DEST_IPS masquerade; }
}"
trap exit TERM
sleep 365d &
wait'
end
