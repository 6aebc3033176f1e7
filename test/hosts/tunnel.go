package hosts

import (
	"context"
	"fmt"
)

const tunnelNetns = "tunnel"

// Divert does what `tailscale up --accept-routes` does while a subnet router offers the host's own LAN. A policy route
// sends the LAN into a tunnel, whose far end masquerades new connections and drops all other packets. So the host can
// call, and its answers are lost. A lab has one such tunnel.
func (h *Host) Divert(ctx context.Context) error {
	script := `set -e
ip netns add $3
ip -n $1 link add $3 type veth peer name eth0 netns $3
ip -n $1 link set $3 master br0 up
ip -n $3 address add 10.77.0.253/24 dev eth0
ip -n $3 link set eth0 up
ip -n $3 link add tunnel0 type veth peer name tunnel0 netns $2
ip -n $3 address add 100.64.0.1/30 dev tunnel0
ip -n $3 link set tunnel0 up
ip netns exec $3 sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
ip netns exec $3 nft 'add table ip far
add chain ip far pass { type filter hook forward priority 0; }
add rule ip far pass ct state invalid drop
add rule ip far pass ct state new tcp flags != syn drop
add chain ip far hide { type nat hook postrouting priority 100; }
add rule ip far hide oifname eth0 masquerade'
ip -n $2 address add 100.64.0.2/30 dev tunnel0
ip -n $2 link set tunnel0 up
ip netns exec $2 sh -c 'echo 2 >/proc/sys/net/ipv4/conf/all/rp_filter'
ip -n $2 route add 10.77.0.0/24 via 100.64.0.1 table 52
ip -n $2 rule add priority 5270 lookup 52`
	if _, err := h.lab.sh(ctx, script, bridgeNetns, h.Name, tunnelNetns); err != nil {
		return fmt.Errorf("divert the LAN of %s: %w", h.Name, err)
	}
	return nil
}

// Undivert removes the route and the tunnel.
func (h *Host) Undivert(ctx context.Context) error {
	script := `set -e
ip -n $2 rule del priority 5270
ip -n $2 link del tunnel0
ip -n $1 link del $3
ip netns del $3`
	if _, err := h.lab.sh(ctx, script, bridgeNetns, h.Name, tunnelNetns); err != nil {
		return fmt.Errorf("remove the tunnel of %s: %w", h.Name, err)
	}
	return nil
}
