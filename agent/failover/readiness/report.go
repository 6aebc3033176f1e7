package readiness

import (
	"cmp"
	"fmt"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/health"
)

// Report returns for the arbiter whether this host is ready to take over now, and if not, why. The arbiter chooses
// the next master among the hosts that are ready. situation.notReady decides. Report also updates what depends on the
// result: History, Promotable, the gossip tag of the replica's age, and the timer for reading ahead.
//
// phase is that of this host's lease. running says whether the units of its control plane run.
func (c *Checker) Report(now lease.Time, phase lease.Phase, running bool) lease.CandidateReport {
	served := c.cluster.Quorum.State().Served
	newest := c.servedLast()
	blocks, doubt := c.takeoverBlocker(newest)
	s := situation{
		diskFailure:      c.cluster.DiskFailure(),
		conditions:       c.monitor.Conditions(),
		phase:            phase,
		running:          running,
		blocker:          cmp.Or(c.standAsideReason(now), blocks),
		promotionBlocker: c.promotionBlocker(now),
		replica:          c.host.Follower.Position(),
		served:           served,
		outdated:         c.Outdated(),
	}
	c.updateHistory(&s)
	report := lease.CandidateReport{
		Node:        c.node,
		Machine:     c.cluster.Machine,
		TTL:         c.cluster.Config.LeaseTTL,
		Running:     running,
		Revision:    uint64(max(0, s.replica.Revision)),
		Lasting:     uint64(max(0, s.replica.Lasting)),
		Run:         s.replica.Run,
		FreshAge:    -1, // unless the replica has ever been fresh
		OwnRevision: c.ownRevision.Load(),
		// cluster.Founder comes from a marker file that is removed with the first term. A founder that failed to serve
		// in that term and restarted is recognised by its journal.
		Founder: c.cluster.Founder || c.journal.LoadOwnTerm() > 0,
	}
	if s.replica.FreshAt > 0 {
		report.FreshAge = max(0, now-s.replica.FreshAt)
	}
	if newest && report.OwnRevision > 0 {
		s.ownData = true
		report.Revision = report.OwnRevision
		report.Lasting = 0
		report.FreshAge = 0
	}
	live := c.cluster.Live.Load().Candidate
	report.Priority = live.Priority
	report.NeverPromote = live.Never
	report.Asynchronous = !live.Replica.Synchronous
	report.Reason, report.Why = s.notReady()
	report.Ready = report.Why == ""
	if !s.ownData && c.couldResume(now, s) {
		report.OwnTerm = c.journal.LoadOwnTerm()
	}
	report.Doubt = doubt != "" || c.takeoverMayFail(s.ownData)
	report.DiskBusy = c.diskBusy(now)
	report.Ingress = c.cluster.Tag(cluster.TagIngress) != ""
	c.scheduleReadAhead(report)
	if promotable := report.Ready && !report.NeverPromote; c.promotable.Swap(promotable) != promotable {
		wait.Wake(c.promotableChanged)
	}
	c.cluster.SetTag(cluster.TagReplicaAge, string(c.replicaAge()))
	return report
}

// takeoverMayFail reports whether the arbiter should choose this host last: its last start has failed, a rehearsal of
// the replica that it would serve has failed, or a firewall blocks its API's port. ownData means that it needs no replica.
func (c *Checker) takeoverMayFail(ownData bool) bool {
	return c.Failures.StartFailure() != "" || (!ownData && c.rehearsalFailed()) || c.cluster.APIPortBlocked.Load()
}

// couldResume reports whether this host was the master before the last one, and could go on with its own datastore
// because it got no replica from the last one (R5).
func (c *Checker) couldResume(now lease.Time, s situation) bool {
	if c.journal.LoadOwnTerm()+1 != s.served || !c.LacksReplica() {
		return false
	}
	blocks, _ := c.takeoverBlocker(true)
	s.blocker = cmp.Or(c.standAsideReason(now), blocks)
	s.ownData = true
	_, why := s.notReady()
	return why == ""
}

// LacksReplica reports whether this host has served a datastore, and has no complete replica of a later master.
func (c *Checker) LacksReplica() bool {
	ownTerm := c.journal.LoadOwnTerm()
	pos := c.host.Follower.Position()
	hasServed := ownTerm > 0 && c.ownRevision.Load() > 0
	return hasServed && !pos.Unopened && (!pos.Complete || pos.Term < ownTerm)
}

// Promotable reports whether the last report lets the arbiter promote this host. The channel delivers after a
// change, to one reader.
func (c *Checker) Promotable() (bool, <-chan struct{}) {
	return c.promotable.Load(), c.promotableChanged
}

// promotionBlocker returns why this host must not be promoted now: a step of an earlier promotion hangs, or a
// promotion has just failed. "" = nothing is against it.
func (c *Checker) promotionBlocker(now lease.Time) string {
	return cmp.Or(c.takeover.DescribeHungStep(), c.Failures.BackoffReason(now))
}

// situation holds everything that decides whether a host is ready.
type situation struct {
	diskFailure      *cluster.DiskFailure
	conditions       []health.Condition // of the host
	phase            lease.Phase
	running          bool             // the units of the control plane run
	blocker          string           // what an inspection found against a takeover
	promotionBlocker string           // why a promotion could not be carried out now
	ownData          bool             // the host goes on with its own datastore and needs no replica
	replica          replica.Position // of the master's datastore and identity
	served           uint64           // the term that was served last
	outdated         *Outdated        // nil = no host is known to have newer data
}

// notReady returns why a host must not take over; "" = it is ready. The first reason counts.
//
// The arbiter has reasons of its own, such as max_lag: see Arbiter.verdict in package lease.
func (s *situation) notReady() (lease.Reason, string) {
	bad := health.Weigh(s.conditions).NotReady
	switch {
	case s.diskFailure != nil:
		return lease.ReasonDiskFailed, s.diskFailure.String()
	case len(bad) > 0:
		return lease.ReasonUnhealthy, bad[0].Message
	case s.phase == lease.Named:
		return lease.ReasonAwaitsLease, "it holds the newest term that it knows of, and waits for its lease"
	case s.phase != lease.Standby:
		return lease.ReasonChanging, "it is " + s.phase.String()
	case s.running:
		return lease.ReasonStillRunning, "its control plane still runs"
	case s.outdated != nil:
		return lease.ReasonOutdated, s.outdated.String()
	case s.blocker != "":
		return lease.ReasonObstacle, s.blocker
	case s.promotionBlocker != "":
		return lease.ReasonPromotionFailed, s.promotionBlocker
	case s.ownData:
		return "", ""
	case !s.replica.Complete && s.replica.Err != "":
		return incompleteReason(s.replica.Reason), "its copy is not complete: " + s.replica.Err
	case !s.replica.Complete:
		return lease.ReasonIncomplete, "its copy is not complete"
	case s.replica.Term < s.served:
		return lease.ReasonOldTerm, fmt.Sprintf("its copy is of term %d, the newest is of term %d", s.replica.Term, s.served)
	case s.replica.Unwritten != "":
		return lease.ReasonUnwritten, s.replica.Unwritten
	case s.replica.Stalled != "":
		return lease.ReasonStalled, s.replica.Stalled
	}
	return "", ""
}

// incompleteReason prefers the cause of an incomplete replica if the operator has to correct it.
func incompleteReason(cause lease.Reason) lease.Reason {
	switch cause {
	case lease.ReasonIdentityOutside, lease.ReasonIdentityLink, lease.ReasonIdentityMissing, lease.ReasonUnwritten:
		return cause
	}
	return lease.ReasonIncomplete
}

// HasNewest reports whether this host's own datastore is there, and is the newest of the cluster.
func (c *Checker) HasNewest() bool {
	return c.ownRevision.Load() > 0 && c.servedLast() && c.Outdated() == nil
}

// servedLast reports whether this host served last, or was promoted since, as far as it knows. An agent that
// starts without an arbiter knows what was agreed on up to its last snapshot only. Then the replica may be of a
// later master.
func (c *Checker) servedLast() bool {
	own := c.journal.LoadOwnTerm()
	return own > 0 && own >= max(c.cluster.Quorum.State().Served, c.host.Follower.Position().Term)
}
