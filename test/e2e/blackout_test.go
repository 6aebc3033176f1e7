//go:build e2e

package e2e

import (
	"testing"
	"time"
)

// blackoutTest cuts the power of all hosts. Afterwards there has to be one master with the same
// data, without help by a person.
func blackoutTest(t *testing.T, c *cluster) {
	n4 := c.nodes[3]
	w := c.startWriter(n4, "b")
	w.waitFor(t, 200, time.Minute)
	w.end()
	st, err := n4.status(stepContext(t))
	ok(t, err)
	m := c.node(st.Master.Node)
	online := c.holdOnline(t)
	cut := time.Now()
	ok(t, c.lab.PowerCut(stepContext(t)))
	pretendReboot(t, m)
	for _, n := range c.nodes {
		ok(t, n.PowerOn(stepContext(t)))
	}
	s := c.waitMaster(2*time.Minute, "", 0)
	w2 := c.startWriter(n4, "c")
	w2.waitFor(t, 50, time.Minute)
	online()
	w2.end()
	if before, after := w.newest().rv, w2.newest().rv; after < before+100_000 {
		t.Errorf("revisions went on from %d to %d, want a jump of 100000 at least: otherwise revisions that a card has lost are given out again", before, after)
	}
	if missing := c.check(w, n4); len(missing) > 0 {
		t.Errorf("%d acknowledged writes are lost, and the disks are not: %v", len(missing), missing)
	}
	c.check(w2, n4)
	c.waitReady(time.Minute, s.Master.Node, s.Master.Term)
	t.Logf("from the blackout to a master and ready standbys: %.1f s", time.Since(cut).Seconds())
}

// holdOnline keeps network-online.target back at the next boot, as an interface without a cable does, and orders kine
// after it, as the unit of k3s is. The function that it returns ends that.
func (c *cluster) holdOnline(t *testing.T) (online func()) {
	for _, n := range c.nodes {
		_, err := n.Script(stepContext(t), `cd /etc/systemd/system; mkdir -p network-online.target.wants kine.service.d
printf '[Unit]\nBefore=network-online.target\n[Service]\nType=oneshot\nExecStart=/bin/sleep infinity\nSuccessExitStatus=TERM\n' >no-cable.service
ln -s ../no-cable.service network-online.target.wants/
ln -s /lib/systemd/system/network-online.target multi-user.target.wants/
printf '[Unit]\nWants=network-online.target\nAfter=network-online.target\n' >kine.service.d/online.conf`)
		ok(t, err)
	}
	return func() {
		for _, n := range c.nodes {
			_, err := n.Script(stepContext(t), `test "$(systemctl is-active no-cable)" = activating; systemctl stop no-cable; cd /etc/systemd/system
rm no-cable.service network-online.target.wants/no-cable.service multi-user.target.wants/network-online.target kine.service.d/online.conf; systemctl daemon-reload`)
			ok(t, err)
		}
	}
}

// pretendReboot makes a host that is off believe at its next boot that its kernel was restarted.
// Test hosts share the machine's kernel, which keeps running.
func pretendReboot(t *testing.T, n *node) {
	t.Helper()
	const note = "/var/lib/relevo/running"
	if was, err := n.ReadFile(stepContext(t), note); err != nil || len(was) == 0 {
		t.Fatalf("%s did not note that its control plane runs: %q, %v", n.Name, was, err)
	}
	ok(t, n.WriteFile(stepContext(t), note, []byte("another run\n"), 0o600))
}
