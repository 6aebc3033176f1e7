package readiness

import (
	"slices"
	"strings"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/health"
)

// remedies tells what helps against a reason that has this part. The first that fits counts. The reasons are those
// of notReady, of the copy, and of the arbiter. "It" is the standby, since people read this on any host.
var remedies = []struct{ part, do string }{
	{"it is not below the identity in this host's configuration", "if the hosts run different releases of relevo, finish the upgrade; else make `identity:` under candidate.control_plane in /etc/relevo/relevo.yaml the same as on the master, then `sudo systemctl restart relevo`"},
	{"which is not part of the identity", "add that path to `identity:` under candidate.control_plane in relevo.yaml on every candidate, then `sudo systemctl restart relevo`"},
	{"the identity on the master is incomplete", "put these files back on the master: they are copied within seconds"},
	{"could not be written to the copy", "`df -h` and `journalctl -k` show whether its disk is full or fails"},
	{"the stream has stalled", "wait a minute: the copy starts again by itself; if it stalls again, `sudo systemctl restart relevo` on the master"},
	{"its promotion for term", "`journalctl -u relevo` has the details: correct that; it may be chosen again when it has rested"},
	{"its control plane still runs", "wait some seconds: the agent stops it; `journalctl -u relevo` tells if it cannot"},
	{"its copy is of term", "wait: it is being brought up to date with the new master; `relevo status --watch` shows when that is done"},
	{"its copy is not complete", "wait while the data is copied; if that does not end, `journalctl -u relevo` tells why"},
	{"max_lag allows", "`relevo health` shows whether its card or its network is slow, and `journalctl -u relevo` whether it follows the master"},
	{"was last complete", "switch the last master on, or repair the network between the two: the copy then catches up by itself"},
	{"was not in sync when the master was last seen", "switch the last master on: it has data that this copy lacks"},
	{"do not know it as a candidate", "wait a minute after it has joined; if it stays so, `sudo systemctl restart relevo`"},
	{"does not hear from it", "check its network: the arbiter must reach it, and it the arbiter"},
	{"became ready a moment ago", "wait some seconds: this passes"},
	{"gave the term back a moment ago", "wait some seconds: this passes"},
	{"waiting ", "wait: the last master may come back with newer data"},
	{"waits for its lease", "wait some seconds: it takes over"},
	{"it is ", "wait some seconds: a change of the master is under way"},
}

// Remedy returns what helps on a host that is not ready to take over for the reason why. conditions and found
// are those of that host.
func Remedy(why string, conditions []health.Condition, found []controlplane.Obstacle) string {
	if i := slices.IndexFunc(found, func(f controlplane.Obstacle) bool { return f.Do != "" && Sentence(f) == why }); i >= 0 {
		return found[i].Do
	}
	if i := slices.IndexFunc(conditions, func(c health.Condition) bool { return c.Advice != "" && c.Message == why }); i >= 0 {
		return conditions[i].Advice
	}
	for _, r := range remedies {
		if strings.Contains(why, r.part) {
			return r.do
		}
	}
	return "`journalctl -u relevo` shows since when that is so"
}
