//go:build e2e

package e2e

import "testing"

// journaldTest stops journald under an agent that logs, and starts it again.
func journaldTest(t *testing.T, c *cluster) {
	const (
		agentPID = "systemctl show -P MainPID relevo"
		journald = "systemd-journald.socket systemd-journald-dev-log.socket systemd-journald.service"
	)
	n := c.voter()
	before := n.must(t, agentPID)
	n.must(t, "systemctl stop "+journald+"; systemctl reload relevo; relevo status >/dev/null || true")
	n.must(t, "systemctl start "+journald+"; journalctl --lines 1 --cursor-file /run/cursor >/dev/null; systemctl reload relevo")
	n.waitPrints(t, `journalctl --unit relevo --identifier relevo --after-cursor "$(cat /run/cursor)"`, "msg=")
	if now := n.must(t, agentPID); now != before {
		t.Errorf("the agent is the process %s, and was %s", now, before)
	}
}
