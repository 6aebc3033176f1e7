//go:build e2e

package e2e

import (
	"testing"
	"time"
)

// restartTests ends the master's agent in several ways. systemd has to replace it without disturbing the control plane,
// and the synchronous copy must fail no request meanwhile.
func restartTests(t *testing.T, c *cluster) {
	m := c.nodes[0]
	before := c.controlPlaneState(m)
	w := c.startPatientWriter()
	c.goesOn(w, "at first", 2)
	back := func(after string) {
		t.Helper()
		c.waitReady(time.Minute, m.Name, c.term)
		c.checkUndisturbed(t, m, before)
		c.goesOn(w, after, 2)
	}

	m.must(t, "systemctl restart relevo")
	back("the agent restarts")
	signals := []string{"KILL", "KILL", "KILL"}
	if slow { // systemd's watchdog takes a third of the lease to find a stopped agent, and the rest is too short beside the linters
		signals = append(signals, "STOP")
	}
	for _, signal := range signals {
		c.signalAgent(t, m, signal)
		back("the agent gets SIG" + signal)
	}
	w.end()
}

// signalAgent sends a signal to a host's agent, and waits until systemd has replaced it.
func (c *cluster) signalAgent(t *testing.T, n *node, signal string) {
	t.Helper()
	before := c.restarts(n)
	n.must(t, "systemctl kill --kill-whom=main --signal="+signal+" relevo.service")
	c.waitRestarted(n, before)
}
