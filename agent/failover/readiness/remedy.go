package readiness

import (
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/health"
)

// remedies lists the advice for each reason not to be ready. The texts call the standby "it", not "this host", since
// operators read them on any host.
var remedies = []struct {
	reason lease.Reason
	passes bool // the reason goes away by itself
	do     string
}{
	{lease.ReasonIdentityOutside, false, "if the hosts run different releases of relevo, finish the upgrade; else make `identity:` " +
		"under candidate.control_plane the same as on the master, " + api.InConfig + ", then `sudo systemctl restart relevo`"},
	{lease.ReasonIdentityLink, false, "add that path to `identity:` under candidate.control_plane " + api.InConfig + " on every candidate, " +
		"then `sudo systemctl restart relevo`"},
	{lease.ReasonIdentityMissing, false, "put these files back on the master: they are copied within seconds"},
	{lease.ReasonDiskFailed, false, "repair or replace its disk: `relevo status` has the steps"},
	{lease.ReasonUnwritten, false, "`df -h` and `journalctl -k` show whether its disk is full or fails"},
	{lease.ReasonStalled, true, "wait a minute: the replica starts again by itself; if it stalls again, `sudo systemctl restart relevo` on the master"},
	{lease.ReasonPromotionFailed, false, "`journalctl -u relevo` has the details: correct that; it may be chosen again when it has rested"},
	{lease.ReasonStillRunning, true, "wait some seconds: the agent stops it; `journalctl -u relevo` tells if it cannot"},
	{lease.ReasonOldTerm, true, "wait: it is being brought up to date with the new master; `relevo status --watch` shows when that is done"},
	{lease.ReasonIncomplete, true, "wait while the data is copied; if that does not end, `journalctl -u relevo` tells why"},
	{lease.ReasonLag, false, "`relevo health` shows whether its card or its network is slow, and `journalctl -u relevo` whether it follows the master"},
	{lease.ReasonStale, false, "switch the last master on, or repair the network between the two: the replica then catches up by itself"},
	{lease.ReasonOutOfSync, false, "the last master has data that this replica lacks: switch it on if it is off; " +
		"if it runs, `journalctl -u relevo` shows why the replica does not catch up"},
	{lease.ReasonMayLack, false, "switch the last master on, which has these writes"},
	{lease.ReasonAwaitsStorer, false, "switch that host on, or get it ready: it then takes over"},
	{lease.ReasonOutdated, true, "wait: it becomes a standby when the host with the newer data serves"},
	{lease.ReasonNoCandidate, true, "wait a minute after it has joined; if it stays so, `sudo systemctl restart relevo`"},
	{lease.ReasonUnheard, false, "check its network: the arbiter must reach it, and it the arbiter"},
	{lease.ReasonUnreachable, false, "open relevo's ports in its firewall: `sudo relevo doctor` prints the command"},
	{lease.ReasonJustReady, true, "wait some seconds: this passes"},
	{lease.ReasonJustReleased, true, "wait some seconds: this passes"},
	{lease.ReasonAwaitsNewer, true, "wait: the last master may come back with newer data"},
	{lease.ReasonAwaitsLease, true, "wait some seconds: it takes over, or becomes a standby if there is a newer term"},
	{lease.ReasonChanging, true, "wait some seconds: a change of the master is under way"},
}

// SeeJournal is the advice where no better one is known.
const SeeJournal = "`journalctl -u relevo` shows since when that is so"

// Remedy returns what helps on a host that is not ready to take over for a reason, and whether waiting is
// enough. If why is the text of one of that host's obstacles or conditions, their advice comes first.
func Remedy(reason lease.Reason, why string, conditions []health.Condition, found []controlplane.Obstacle) (do string, passes bool) {
	for _, obstacle := range found {
		if obstacle.Do != "" && DescribeObstacle(obstacle) == why {
			return obstacle.Do, false
		}
	}
	for _, condition := range conditions {
		if condition.Advice != "" && condition.Message == why {
			return condition.Advice, false
		}
	}
	for _, r := range remedies {
		if r.reason == reason {
			return r.do, r.passes
		}
	}
	return SeeJournal, false
}
