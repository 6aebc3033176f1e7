package doctor

import (
	"context"
	"fmt"
	"os"

	"relevo.dev/relevo/systemd"
)

// ActiveFirewall names the firewall that is on here; "" = none that relevo knows.
func ActiveFirewall(ctx context.Context) string {
	if ufwFilters(os.DirFS("/")) {
		return ufw.name
	}
	m := systemd.NewManager()
	defer m.Close()
	for _, name := range []string{firewalld.name, "nftables", "netfilter-persistent"} {
		if s, err := m.State(ctx, name+".service"); err == nil && !s.Down() {
			return name
		}
	}
	return ""
}

// OpenPorts tells how to open relevo's ports in the firewall that [ActiveFirewall] has named.
func OpenPorts(active string, peer, gossip int) string {
	how := "`sudo ufw allow %[1]d/tcp; sudo ufw allow %[2]d`"
	switch active {
	case "":
		return fmt.Sprintf("with ufw: "+how, peer, gossip)
	case firewalld.name:
		how = "`sudo firewall-cmd --permanent --add-port=%[1]d/tcp --add-port=%[2]d/tcp --add-port=%[2]d/udp" + firewalld.reload + "`"
	case "nftables":
		how = "add `tcp dport { %[1]d, %[2]d } accept` and `udp dport %[2]d accept` to the input chain in /etc/nftables.conf, then `sudo systemctl reload nftables`"
	case "netfilter-persistent":
		how = "add `-A INPUT -p tcp -m multiport --dports %[1]d,%[2]d -j ACCEPT` and `-A INPUT -p udp --dport %[2]d -j ACCEPT` to /etc/iptables/rules.v4, " +
			"then `sudo netfilter-persistent reload`"
	}
	return fmt.Sprintf("this host has "+active+": "+how, peer, gossip)
}
