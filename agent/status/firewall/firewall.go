// Package firewall tells which firewall is on, and how to open relevo's ports in it. It changes nothing.
package firewall

import (
	"context"
	"fmt"
	"io/fs"
	"os"

	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/systemd"
)

// Active names the firewall that is on here; "" = none that relevo knows.
func Active(ctx context.Context) string {
	if UFWFilters(os.DirFS("/")) {
		return "ufw"
	}
	m := systemd.NewManager()
	defer m.Close()
	for _, name := range []string{"firewalld", "nftables", "netfilter-persistent"} {
		if s, err := m.State(ctx, name+".service"); err == nil && !s.Down() {
			return name
		}
	}
	return ""
}

// OpenPorts tells how to open relevo's ports in the firewall that [Active] has named.
func OpenPorts(active string, peer, gossip int) string {
	how := "`sudo ufw allow %[1]d/tcp; sudo ufw allow %[2]d`"
	switch active {
	case "":
		return fmt.Sprintf("with ufw: "+how, peer, gossip)
	case "firewalld":
		how = "`sudo firewall-cmd --permanent --add-port=%[1]d/tcp --add-port=%[2]d/tcp --add-port=%[2]d/udp && sudo firewall-cmd --reload`"
	case "nftables":
		how = "add `tcp dport { %[1]d, %[2]d } accept` and `udp dport %[2]d accept` to the input chain in /etc/nftables.conf, then `sudo systemctl reload nftables`"
	case "netfilter-persistent":
		how = "add `-A INPUT -p tcp -m multiport --dports %[1]d,%[2]d -j ACCEPT` and `-A INPUT -p udp --dport %[2]d -j ACCEPT` to /etc/iptables/rules.v4, " +
			"then `sudo netfilter-persistent reload`"
	}
	return fmt.Sprintf("this host has "+active+": "+how, peer, gossip)
}

// UFWFilters reports whether ufw is installed and on, and refuses what no rule allows.
func UFWFilters(root fs.FS) bool {
	_, err := fs.Stat(root, "usr/sbin/ufw")
	return err == nil && plaintext.ShellVariable(root, "etc/ufw/ufw.conf", "ENABLED") == "yes" && plaintext.ShellVariable(root, "etc/default/ufw", "DEFAULT_INPUT_POLICY") != "accept"
}
