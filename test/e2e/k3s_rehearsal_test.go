//go:build e2e

package e2e

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// k3sRehearsalTest checks that a standby can start k3s on its copy of the data, beside the k3s
// agent, and leaves nothing behind. If k3s refuses to start, the answer has k3s's own message.
func k3sRehearsalTest(t *testing.T, c *cluster) {
	sb, n4 := c.nodes[1], c.nodes[3]
	rehearse := func() api.Rehearsal {
		t.Helper()
		var d api.Done
		ok(t, n4.ask(within(t, 5*time.Minute), &d, "rehearse", sb.Name))
		if len(d.Rehearsed) != 1 {
			t.Fatalf("the answer has %d rehearsals, want 1: %+v", len(d.Rehearsed), d)
		}
		t.Logf("%+v", d.Rehearsed[0])
		return d.Rehearsed[0]
	}
	// Everything that a k3s server or agent might create on a host.
	traces := func() string {
		t.Helper()
		text, err := sb.Script(stepContext(t), `set +e; exec 2>/dev/null
			ls -d /var/lib/relevo/rehearsal; find `+hosts.K3sDir+` -maxdepth 2; find /etc/rancher /etc/cni /opt/cni | sort
			cut -d' ' -f2 /proc/self/mounts | sort; find /sys/fs/cgroup -name '*rehearsal*'
			ip -o address | awk '{print $2, $4}'; ip rule; ip route show table all | grep -v cache | sort
			nft list ruleset | grep -v counter; iptables-save | grep '^-'; ip6tables-save | grep '^-'
			sysctl -a | grep -E 'forward|overcommit|panic|conntrack_max'
			ls /run /tmp /var/log; pgrep -c -f 'k3s server'; systemctl is-active relevo-rehearsal; true`)
		ok(t, err)
		return text
	}
	c.waitStandby(2*time.Minute, sb.Name)
	if hosts.RealK3s() != "" { // its agent changes the host until pods, flannel and kube-proxy run
		c.podPIDs(sb)
		sb.waitPrints(t, "ip route | grep -c flannel.1", "2")
		for _, rule := range []string{"-A FLANNEL-FWD", "-A KUBE-ROUTER-INPUT", "--to-destination " + hosts.VIP} {
			sb.waitPrints(t, "iptables-save", rule)
		}
		// The kernel adds the route of an IPv6 address a second or two after the address.
		sb.waitPrints(t, "ip -6 route show table local type local", "dev flannel.1")
	}
	before := traces()
	if r := rehearse(); !r.OK || r.Depth != "control plane" {
		t.Fatalf("the rehearsal did not start the control plane: %+v", r)
	}
	if after := traces(); after != before {
		without := func(a, b string) []string {
			lines := strings.Split(b, "\n")
			return slices.DeleteFunc(strings.Split(a, "\n"), func(l string) bool { return slices.Contains(lines, l) })
		}
		t.Errorf("left behind: %q; gone: %q", without(after, before), without(before, after))
	}
	c.waitK3sAgent(sb)

	_, err := sb.Script(stepContext(t), `mkdir -p /etc/systemd/system/k3s.service.d
		printf '[Service]\nExecStart=\nExecStart=`+hosts.K3sProgram+` server --moon=1\n' >/etc/systemd/system/k3s.service.d/moon.conf; systemctl daemon-reload`)
	ok(t, err)
	if r := rehearse(); r.OK || !strings.Contains(r.Error, "moon") {
		t.Errorf("k3s has an unknown flag, --moon, and the rehearsal says %+v", r)
	}
	_, err = sb.Script(stepContext(t), "rm /etc/systemd/system/k3s.service.d/moon.conf; systemctl daemon-reload")
	ok(t, err)
	if r := rehearse(); !r.OK {
		t.Errorf("k3s is mended, and the rehearsal says %+v", r)
	}
}
