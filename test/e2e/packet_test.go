//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

const packetSocket = "relevo-packet.socket"

// packetSockets checks where the agent of a candidate gets its packet sockets from, and what status
// and doctor say when it gets none. voter is a host whose agent can stop without a change of the
// master.
func packetSockets(t *testing.T, c *cluster, master, voter *node) {
	standby := c.nodes[slices.IndexFunc(c.nodes, func(n *node) bool { return n != master && n != voter })]

	// Sockets that the agent has returned are bound to vip.etherNone, 0x00ff.
	idle := func(n *node) (int, error) {
		out, err := n.Run(stepContext(t), "cat", "/proc/net/packet")
		return strings.Count(out, " 00ff "), err
	}
	caps, err := master.Script(stepContext(t), "grep ^CapBnd /proc/$(systemctl show -p MainPID --value relevo.service)/status")
	if err != nil || !strings.HasSuffix(strings.TrimSpace(caps), "0000000000005420") {
		t.Errorf("the agent's capabilities are %q (%v), want NET_ADMIN, NET_BIND_SERVICE, IPC_LOCK and KILL alone", caps, err)
	}
	if n, err := idle(master); err != nil || n == 0 {
		t.Errorf("the master has %d packet sockets that were used and returned (%v), want 1 at least: did it open its own?", n, err)
	}
	if mode, err := master.Run(stepContext(t), "stat", "-c", "%a %U", "/run/relevo/packet.sock"); err != nil || strings.TrimSpace(mode) != "600 root" {
		t.Errorf("packet.sock has mode and owner %q (%v), want 600 root", mode, err)
	}
	if out, err := master.Run(stepContext(t), "systemctl", "--failed", "--no-legend", "--plain"); err != nil || strings.Contains(out, "relevo") {
		t.Errorf("units of relevo have failed: %s (%v)", out, err)
	}

	// The socket unit starts and stops with the agent.
	for _, s := range []struct{ do, want string }{{"stop", "inactive"}, {"start", "active"}, {"restart", "active"}} {
		_, err := voter.Run(stepContext(t), "systemctl", s.do, "relevo.service")
		ok(t, err)
		if is, err := voter.UnitState(stepContext(t), packetSocket); err != nil || is != s.want {
			t.Errorf("after systemctl %s relevo %s is %s (%v), want %s", s.do, packetSocket, is, err, s.want)
		}
	}

	// It survives an agent that crashes repeatedly.
	_, err = voter.Script(stepContext(t), `p=0; for i in 1 2 3 4 5 6 7 8; do
		until n=$(systemctl show -p MainPID --value relevo.service); [ "$n" != 0 ] && [ "$n" != "$p" ]; do :; done
		p=$n; kill -KILL "$n"
	done`)
	ok(t, err)
	ok(t, voter.WaitUnit(stepContext(t), "relevo.service", "active"))
	if is, err := voter.UnitState(stepContext(t), packetSocket); err != nil || is != "active" {
		t.Errorf("after eight crashes %s is %s (%v), want active", packetSocket, is, err)
	}

	// It starts at the first boot of a card, when the configuration appears only during the boot.
	_, err = voter.Script(stepContext(t), `mv /etc/relevo/relevo.yaml /root/relevo.yaml
printf '[Unit]\nBefore=relevo.service\n[Service]\nType=oneshot\nExecStart=/bin/cp -p /root/relevo.yaml /etc/relevo/\n[Install]\nWantedBy=multi-user.target\n' > /etc/systemd/system/card.service
systemctl -q enable card.service`)
	ok(t, err)
	ok(t, voter.PowerCut(stepContext(t)))
	ok(t, voter.Boot(stepContext(t)))
	ok(t, voter.WaitUnit(stepContext(t), "relevo.service", "active"))
	if is, err := voter.UnitState(stepContext(t), packetSocket); err != nil || is != "active" {
		t.Errorf("after the first boot of a card %s is %s (%v), want active", packetSocket, is, err)
	}
	_, err = voter.Run(stepContext(t), "systemctl", "-q", "disable", "card.service")
	ok(t, err)

	told := func(want bool) {
		t.Helper()
		ok(t, hosts.Until(within(t, 2*time.Minute), fmt.Sprintf("the status to tell of %s: %v", standby.Name, want), func(ctx context.Context) error {
			s, err := voter.status(ctx)
			is := slices.ContainsFunc(s.Problems, func(p api.Problem) bool {
				return strings.HasPrefix(p.What, standby.Name+": it cannot tell the network where the virtual IP is") && strings.Contains(p.Do, packetSocket)
			})
			if err == nil && is != want {
				err = fmt.Errorf("it does: %v", is)
			}
			return err
		}))
		var found []struct{ Check, Result string }
		ok(t, standby.ask(stepContext(t), &found, "doctor"))
		want2 := map[bool]string{true: "wrong", false: "ok"}[want]
		if !slices.Contains(found, struct{ Check, Result string }{"packet socket", want2}) {
			t.Errorf("the doctor's result for the packet socket is not %s: %+v", want2, found)
		}
	}
	_, err = standby.Script(stepContext(t), "systemctl mask --runtime --now "+packetSocket+" && systemctl restart relevo.service")
	ok(t, err)
	told(true)
	_, err = standby.Script(stepContext(t), "systemctl unmask --runtime "+packetSocket+" && systemctl start "+packetSocket)
	ok(t, err)
	told(false)
	c.waitReady(time.Minute, master.Name, c.term)

	// The doctor finds the virtual IP where the status says that it is, on each candidate.
	for _, n := range []*node{master, standby} {
		ok(t, hosts.Until(within(t, time.Minute), "the doctor on "+n.Name+" to agree with the status", func(ctx context.Context) error {
			var found []api.Finding
			err := n.ask(ctx, &found, "doctor")
			for _, f := range found {
				if slices.Contains([]string{"quorum", "failover", "takeover", "virtual IP"}, f.Check) && f.Result != api.FindingOK {
					err = fmt.Errorf("%s: %s (%s)", f.Check, f.What, f.Do)
				}
				if f.Result != api.FindingOK && f.Do == "" {
					t.Errorf("%s: a finding without an action: %+v", n.Name, f)
				}
			}
			return err
		}))
	}
}

// failoverWithoutAnnouncement cuts the master's power while no host can announce the virtual IP.
// Clients have to reach the new master when their ARP entry for the old one has expired.
func (c *cluster) failoverWithoutAnnouncement(t *testing.T) {
	candidates := c.nodes[:3]
	for _, n := range candidates {
		_, err := n.Script(stepContext(t), "systemctl mask --runtime --now "+packetSocket+" && systemctl restart relevo.service")
		ok(t, err)
	}
	c.waitReady(2*time.Minute, "", 0)
	m, n4 := c.currentMaster(), c.nodes[3]
	s, err := n4.status(stepContext(t))
	ok(t, err)
	w := c.startWriter(n4, "mute") // fills n4's ARP table with the old master
	w.waitFor(t, 30, time.Minute)
	cut := c.powerOff(m)
	next := c.waitMasterSeenBy(2*time.Minute, n4, s.Term+1)
	t.Logf("%s is the master %.1f s after the cut", next, time.Since(cut).Seconds())
	w.waitFor(t, 30, 2*time.Minute)
	t.Logf("n4 writes to it %.1f s after the cut", time.Since(cut).Seconds())
	w.end()
	checkLoss(t, c.check(w, n4), cut)
	for _, n := range candidates {
		if n != m {
			_, err := n.Script(stepContext(t), "systemctl unmask --runtime "+packetSocket+" && systemctl start "+packetSocket)
			ok(t, err)
		}
	}
	ok(t, m.Boot(stepContext(t)))
}
