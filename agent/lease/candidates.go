package lease

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// pastRelease records when a host gave a term back, and which term.
type pastRelease struct {
	at   Time
	term uint64
}

// justReleased reports whether the host of r has released a term within the last two lease lengths, and no other host
// has served since. It must not get the next term yet, so that a promotion that fails is not repeated at once. The
// exception is a holder that has asked for the next term itself; see [Arbiter.reservedForHolder].
func (a *Arbiter) justReleased(now Time, r report) bool {
	return !a.reservedForHolder(now) && a.releasedWithoutSuccessor(now, r, 2*a.timings.TTL)
}

// releasedWithoutSuccessor reports whether a host has released a term within the last d, and no other host has served
// since. That is the case after a failed promotion.
func (a *Arbiter) releasedWithoutSuccessor(now Time, r report, d time.Duration) bool {
	return a.releasedWithin(now, r, d) && a.releases[r.Node].term >= a.fact.ServedTerm
}

// releasedWithin reports whether a host has released a term within the last d.
func (a *Arbiter) releasedWithin(now Time, r report, d time.Duration) bool {
	last, ok := a.releases[r.Node]
	return ok && now < last.at+d
}

// isFresh reports whether a report is young enough to count.
func (a *Arbiter) isFresh(now Time, r report) bool { return now-r.at < a.timings.StaleAfter() }

// freshReports returns the reports that still count, sorted by host.
func (a *Arbiter) freshReports(now Time) []report {
	var out []report
	for _, r := range a.reports {
		if a.isFresh(now, r) {
			out = append(out, r)
		}
	}
	slices.SortFunc(out, func(x, y report) int { return cmp.Compare(x.Node, y.Node) })
	return out
}

// reservedForHolder reports whether the next term is kept for the last holder. That holder released its term for a
// planned change, found that no other host has all of its data, and asked for the next term itself. Any other host
// would lose writes, so the arbiter waits for it for [Timings.BlackoutWait], unless its disk has failed.
func (a *Arbiter) reservedForHolder(now Time) bool {
	if r := a.reports[a.fact.Holder]; a.fact.isHolder(r) && r.Reason == ReasonDiskFailed {
		return false
	}
	last, ok := a.releases[a.fact.Holder]
	return a.fact.Released && a.release.to == a.fact.Holder && ok && now < last.at+a.timings.BlackoutWait()
}

// verdict returns whether a candidate may be promoted and, if it may not, the first reason against it.
func (a *Arbiter) verdict(now Time, r report) Verdict {
	v := Verdict{Node: r.Node, Revision: r.Revision}
	lag, lagKnown := a.lag(r)
	replacesUnreachable := a.mayReplaceUnreachableHolder(now, r)
	// After a blackout the holder has the newest data, and may just be slower to boot.
	holderMayBeBooting := !a.fact.Released && now < a.termSince+a.timings.BlackoutWait()
	lagLostInReboot := r.FreshAge < 0
	switch {
	case a.reservedForHolder(now) && !a.fact.isHolder(r):
		v.Reason = ReasonAwaitsNewer
		v.Why = "only " + a.fact.Holder + " has all of the data: waiting for it"
	case a.justReleased(now, r):
		v.Reason = ReasonJustReleased
		v.Why = "it gave the term back a moment ago"
	case !a.isReady(r) && !replacesUnreachable:
		v.Reason = cmp.Or(r.Reason, ReasonOther)
		v.Why = r.Why
		v.Reported = true
	case r.NeverPromote:
		v.Reason = ReasonNever
		v.Why = "it is configured never to be promoted"
	case a.isCurrent(r), a.hasNewestRemainingData(now, r), replacesUnreachable:
	// Its data is new enough. The remaining cases are for data that is, or may be, too old.
	case lagKnown && !a.hasLastingWrites(r):
		v.Reason = ReasonLag
		v.Why = fmt.Sprintf("it is %v behind, more than max_lag allows", lag.Round(time.Millisecond))
	case !slices.Contains(a.fact.InSync, r.Node) && !a.hasLastingWrites(r):
		v.Reason = ReasonOutOfSync
		v.Why = "it was not in sync when the master was last seen"
	case lagLostInReboot && holderMayBeBooting && !a.holderAwaitsStorer(now):
		v.Reason = ReasonAwaitsNewer
		v.Countdown = max(time.Second, (a.termSince + a.timings.BlackoutWait() - now).Round(time.Second))
		v.Why = fmt.Sprintf("it has restarted since it was in sync; waiting %v for %s", v.Countdown, a.fact.Holder)
	}
	return v
}

// hasNewestRemainingData reports whether every other host that was in sync reports outdated data with a lower revision
// than r, as a master does that has lost writes in a power cut. Those hosts refuse to serve, so waiting for newer data
// would last for ever.
func (a *Arbiter) hasNewestRemainingData(now Time, r report) bool {
	hasPeer := false
	for _, node := range a.fact.InSync {
		if node == r.Node {
			continue
		}
		peer := a.reports[node]
		if peer.Reason != ReasonOutdated || !a.isFresh(now, peer) || peer.Revision >= r.Revision {
			return false
		}
		hasPeer = true
	}
	return hasPeer
}

// chooseSuccessor returns the host that should get the next term, or "" if none may. It adds a verdict and a note for
// each candidate to j. Among the eligible hosts it prefers, in this order: one that has the lasting writes, the higher
// [Arbiter.rank], the better data (see [Arbiter.compareData]), the higher priority, and the name that sorts first.
// forced makes the host that the operator has asked for eligible whatever its verdict, and lets it count as having all
// writes.
func (a *Arbiter) chooseSuccessor(now Time, forced bool, j *Judgement) string {
	wanted := cmp.Or(a.release.to, a.partner)
	if a.manualFailover != nil && a.manualFailover.To != "" {
		wanted = a.manualFailover.To
	}
	rank := func(r report) int {
		if a.mayLackLastingWrites(now, r) && (!forced || r.Node != wanted) {
			return a.rank(now, r, wanted, forced)
		}
		return a.rank(now, r, wanted, forced) + lastingBonus
	}
	isBetter := func(x, y report) bool {
		return cmp.Or(
			cmp.Compare(rank(x), rank(y)),
			a.compareData(x, y),
			cmp.Compare(x.Priority, y.Priority),
			cmp.Compare(y.Node, x.Node),
		) > 0
	}
	var best *report
	for _, r := range a.freshReports(now) {
		isForced := forced && r.Node == wanted
		holdsTerm := r.Node == a.fact.Holder && !a.fact.Released
		replacesMachine := isForced && r.Machine != a.fact.Machine
		awaitedStorers := a.awaitedStorers(now, r)
		if holdsTerm && !replacesMachine && awaitedStorers == "" {
			continue // the holder does not succeed itself; it gets a verdict only to show whom it waits for
		}
		v := a.verdict(now, r)
		switch {
		case awaitedStorers != "" && (holdsTerm || v.Reason == ""):
			v = Verdict{
				Node:     r.Node,
				Revision: r.Revision,
				Reason:   ReasonAwaitsStorer,
				Why:      whyAwaitsStorers(awaitedStorers),
				Awaits:   awaitedStorers,
			}
		case v.Reason == "" && j.Over && a.mayLackLastingWrites(now, r): // until the term is over, a switchover could still bring it the missing writes
			v.Reason = ReasonMayLack
			v.Why = whyMayLackWrites
		}
		j.Verdicts = append(j.Verdicts, v)
		if v.Reason != "" && !isForced {
			j.block(v.Reason, r.Node, v.Text())
			j.Notes = append(j.Notes, fmt.Sprintf("%s: revision %d; %s", r.Node, r.Revision, v.Text()))
			continue
		}
		lag, _ := a.lag(r)
		note := fmt.Sprintf("%s lag %v", ReadyNotePrefix(r.Node, r.takeoverRevision()), lag.Round(time.Millisecond))
		if v.Reason != "" {
			note = fmt.Sprintf("%s: revision %d; %s; forced all the same", r.Node, r.takeoverRevision(), v.Text())
		}
		if r.DiskBusy {
			note += "; its disk is busy"
		}
		if r.Ingress {
			note += "; it serves the ingress"
		}
		j.Notes = append(j.Notes, note)
		if best == nil || isBetter(r, *best) {
			best = &r
		}
	}
	if best == nil {
		j.block(ReasonNobodyReady, "", "no host is ready to take over")
		return ""
	}
	return best.Node
}

// The ranks of a successor. The highest is chosen.
const (
	rankReleased = iota
	rankDoubtful
	rankOrdinary
	rankWanted
	confirmerBonus                      // for a host that has the confirmed writes; it outweighs the ranks above
	lastingBonus   = 2 * confirmerBonus // for a host that has the lasting writes; it outweighs all others
)

// rank returns how much the arbiter prefers a candidate as the next master; higher is better. From the top: wanted,
// which is the host that an operator or the last holder has asked for; an ordinary host; a host whose rehearsal has
// failed; a host that has recently released a term.
//
// A host gets confirmerBonus on top unless it may lack writes that the confirmers have. In a forced failover the wanted
// host always gets it.
func (a *Arbiter) rank(now Time, r report, wanted string, forced bool) int {
	rank := rankOrdinary
	switch {
	case r.Node == wanted:
		rank = rankWanted
	case a.releasedWithoutSuccessor(now, r, a.timings.BlackoutWait()):
		return rankReleased // without the bonus: its promotion may just have failed
	case a.releasedWithin(now, r, a.timings.BlackoutWait()):
		rank = rankReleased
	case r.Doubt: // its rehearsal has failed
		rank = rankDoubtful
	}
	if !a.mayLackConfirmedWrites(r) || (forced && r.Node == wanted) {
		rank += confirmerBonus
	}
	return rank
}

// compareData returns a positive number if x is the better successor, a negative number if y is, and 0 if neither. It
// prefers the higher revision, then the host that would serve sooner: one whose disk is not busy, and then one that
// serves the ingress. If both hosts have every acknowledged write, the revision decides last.
func (a *Arbiter) compareData(x, y report) int {
	sooner := cmp.Or(preferTrue(!x.DiskBusy, !y.DiskBusy), preferTrue(x.Ingress, y.Ingress))
	if sooner != 0 && a.hasAllWrites(x) && a.hasAllWrites(y) {
		return sooner
	}
	return cmp.Or(cmp.Compare(x.takeoverRevision(), y.takeoverRevision()), sooner)
}

// preferTrue compares like [cmp.Compare], with true above false.
func preferTrue(x, y bool) int {
	switch {
	case x == y:
		return 0
	case x:
		return 1
	}
	return -1
}

// inSyncHosts returns the hosts that the voters should now record as having the newest data: the serving holder, and
// the standbys that are ready and new enough.
//
// changed tells whether to propose that record. It is true for the first record of a term, when the hosts differ from
// the committed ones, and when the holder's [Tenure] (such as its TTL), which the same proposal carries, is outdated.
// It is false while no holder serves, or an earlier proposal is on its way.
func (a *Arbiter) inSyncHosts(now Time) (nodes []string, changed bool) {
	firstOfTerm := a.fact.ServedTerm != a.fact.Term
	servedInTerm := a.lastServingAck != 0 && a.lastServingAck >= a.termSince
	holderIsSilent := now > a.lastServingAck+2*a.timings.RenewInterval()
	switch {
	case !servedInTerm || a.fact.Released || holderIsSilent:
		return nil, false
	case now < a.inSyncProposedAt+a.timings.RenewInterval() && a.inSyncProposedTerm == a.fact.Term:
		return nil, false // a proposal is on its way
	}
	nodes = append(a.inSyncBuffer[:0], a.fact.Holder)
	for _, r := range a.reports {
		if a.isCurrent(r) && a.isReady(r) && r.Node != a.fact.Holder && a.isFresh(now, r) {
			nodes = append(nodes, r.Node)
		}
	}
	// A host that has caught up is recorded at once, because a failover is safe only from then
	// on. One that fell behind is removed later: a short delay does not count, and a new
	// arbiter has to hear all hosts first.
	justProposed := now < a.inSyncProposedAt+a.timings.TTL && a.inSyncProposedTerm == a.fact.Term
	justElected := now < a.termSince+a.timings.TTL
	if !firstOfTerm && (justElected || justProposed) {
		for _, node := range a.fact.InSync {
			if !slices.Contains(nodes, node) {
				nodes = append(nodes, node)
			}
		}
	}
	slices.Sort(nodes)
	a.inSyncBuffer = nodes
	if !firstOfTerm && slices.Equal(nodes, a.fact.InSync) && a.tenureToRecord() == a.fact.Tenure {
		return nil, false
	}
	return slices.Clone(nodes), true
}
