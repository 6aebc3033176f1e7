package synchronous

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
)

// observed holds what the status and the metrics report about synchronous replication.
type observed struct {
	confirmers []string
	late       map[string]lease.Time // when each standby was late last
	broken     error                 // why answers cannot be held
	flushErr   error                 // of the last flush of the datastore
	flushes    int                   // how often another program has flushed the firewall
	flushedAt  lease.Time
}

const (
	// lateReportPeriod is how long the status says that a standby was late. It outlasts its exclusion from the set.
	lateReportPeriod = 2 * time.Minute
	// holdReportedAfter is the wait for a disk from which the status reports it. A sound card is faster.
	holdReportedAfter = time.Second
	// flushReportPeriod is how long the status reports a flush of the firewall.
	flushReportPeriod = 10 * time.Minute
)

// recordConfirmers records and logs a change of the standbys that have every write. The caller holds the lock.
func (g *Guard) recordConfirmers() {
	confirmers := g.machine.Confirmers()
	if slices.Equal(confirmers, g.observed.confirmers) {
		return
	}
	g.observed.confirmers = confirmers
	switch {
	case len(confirmers) > 0:
		g.cluster.Log.Info("writes are protected", "confirmed_by", strings.Join(confirmers, ","))
		g.timeline.Note("has its writes confirmed by %s", strings.Join(confirmers, " and "))
	case g.duty.Serves:
		g.cluster.Log.Warn("writes are not protected: no standby confirms them")
		g.timeline.Note("has its writes confirmed by no standby")
	}
}

// recordLate records and logs that a standby leaves the set. The caller holds the lock.
func (g *Guard) recordLate(node string, now lease.Time) {
	if g.observed.late[node] != now { // it may lose two roles at once
		g.cluster.Log.Warn("a standby has not confirmed a write in time, and is taken out of the set", "node", node, "within", lease.ConfirmWithin)
	}
	g.observed.late[node] = now
}

// describeHold returns for how long the API's answers have waited for a disk, and why. It returns nil if they do not, or
// have only just begun to. The caller holds the lock.
func (g *Guard) describeHold() *api.Hold {
	if g.machine == nil || g.machine.IsOpen() {
		return nil
	}
	since := g.machine.UnstoredSince()
	if reading := lease.Time(g.readingSince.Load()); reading != 0 && g.duty.Serves {
		since = min(since, reading)
	}
	waited := g.cluster.Clock() - since
	if waited < holdReportedAfter {
		return nil
	}
	hold := &api.Hold{Seconds: waited.Round(time.Second).Seconds(), Why: "no disk has stored the last write"}
	switch {
	case g.observed.flushErr != nil:
		hold.Why += ": " + g.observed.flushErr.Error()
	case !g.duty.Recorded:
		hold.Why = "the voters have not stored that " + g.cluster.Config.Node + " serves"
	}
	return hold
}

// Writes reports whether the writes of this master would outlive it, and if not, why; nil = this host is not the master.
func (g *Guard) Writes() *api.Writes {
	if g.host == nil || g.cluster.Phase() != lease.Master {
		return nil
	}
	members := g.cluster.KnownMembers()
	g.mu.Lock()
	defer g.mu.Unlock()
	o := &g.observed
	writes := &api.Writes{Synchronous: g.isEnabled(), Protected: len(o.confirmers) > 0, By: slices.Sorted(slices.Values(o.confirmers))}
	if ago := g.cluster.Clock() - o.flushedAt; o.flushes > 0 && ago < flushReportPeriod {
		writes.Flushed = g.cluster.Now().Add(-ago)
	}
	if g.machine != nil {
		writes.Stored = slices.Sorted(slices.Values(g.machine.Storers()))
		writes.Slow = g.machine.SlowStandbys()
	}
	writes.Held = g.describeHold()
	switch {
	case writes.Protected:
	case !writes.Synchronous:
		writes.Why = "replication is not synchronous"
	case g.duty.Until == lease.Forever:
		writes.Why = "the cluster is paused"
	case o.broken != nil:
		writes.Why = "the master cannot hold the API's answers: " + o.broken.Error()
		writes.Do = "relevo tries again by itself; on a kernel that lacks a module " +
			"`synchronous: false` under `candidate: replica:` ends this warning"
	case g.machine != nil && g.machine.WaitsForVoters():
		writes.Why = "no standby confirms, and the API's answers wait until the voters have agreed to go on without"
		writes.Do = "if this stays, check the network of " + g.cluster.Config.Node + ": it may be cut off"
	default:
		writes.Why, writes.Do = g.explainStandbys(members)
	}
	return writes
}

// explainStandbys returns why each standby does not confirm, and what helps the first one. The caller holds the lock.
func (g *Guard) explainStandbys(members []gossip.Member) (why, do string) {
	var reasons []string
	for _, m := range members {
		if m.Node == g.cluster.Config.Node || m.Tags[cluster.TagCandidate] == "" || m.Status == gossip.Left {
			continue
		}
		reason, remedy := g.explainStandby(m)
		reasons = append(reasons, m.Node+" "+reason)
		do = cmp.Or(do, remedy)
	}
	return cmp.Or(strings.Join(reasons, "; "), "there is no standby"), do
}

// explainStandby returns why one standby does not confirm writes, and what helps. The caller holds the lock.
func (g *Guard) explainStandby(m gossip.Member) (reason, remedy string) {
	lateAt, wasLate := g.observed.late[m.Node]
	switch {
	case g.cluster.ExcusedAbsence(m).Reason == cluster.HostReboots:
		return "restarts on purpose", "wait until " + m.Node + " is back"
	case m.Status != gossip.Alive:
		return "is lost", "switch " + m.Node + " on, or start its agent"
	case cluster.DiskFailed(m):
		return "has a failed disk", "repair or replace the disk of " + m.Node
	case m.Tags[cluster.TagConfirms] == cluster.ConfirmsOff:
		return "is not set to confirm", "on " + m.Node + ": " + api.SetSynchronous
	case wasLate && g.cluster.Clock() < lateAt+lateReportPeriod:
		return fmt.Sprintf("did not confirm a write within %v", lease.ConfirmWithin),
			"`relevo doctor` on the master tests the path to " + m.Node + ", also for lost large packets; it confirms again by itself"
	}
	return "is not ready, or has not caught up", "wait some seconds, or get " + m.Node + " ready"
}

// Metrics adds the metrics of synchronous replication, if that is enabled on this host.
func (g *Guard) Metrics(s *api.Set) {
	if !g.isEnabled() {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	s.Add("relevo_firewall_flushes_total", float64(g.observed.flushes))
	if g.duty.Serves {
		s.Add("relevo_confirming_standbys", float64(len(g.observed.confirmers)))
	}
}
