package lease

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// pastRelease tells when a host gave a term back, and which.
type pastRelease struct {
	at   Time
	term uint64
}

// justReleased reports whether a host has released a term too recently to get the next one. A
// promotion that fails must not be repeated without a pause.
func (a *Arbiter) justReleased(now Time, r report) bool {
	return !a.reservedForHolder(now) && a.hadItsTurn(now, r, 2*a.tm.TTL)
}

// hadItsTurn reports whether a host has released a term within the last d, and no other host has served since.
func (a *Arbiter) hadItsTurn(now Time, r report, d time.Duration) bool {
	return a.releasedWithin(now, r, d) && a.releases[r.Node].term >= a.fact.ServedTerm
}

// releasedWithin reports whether a host has released a term within the last d.
func (a *Arbiter) releasedWithin(now Time, r report, d time.Duration) bool {
	last, ok := a.releases[r.Node]
	return ok && now < last.at+d
}

// isFresh reports whether a report is young enough to count.
func (a *Arbiter) isFresh(now Time, r report) bool { return now-r.at < a.tm.Stale() }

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

// reservedForHolder reports whether the next term is kept for the last holder. It released its
// term for a planned change, found that no other host has all of its data, and asks for the
// next term itself. Any other host would lose writes, so the arbiter waits for it as long as it
// waits for an unheard holder after a blackout.
func (a *Arbiter) reservedForHolder(now Time) bool {
	if r := a.reports[a.fact.Holder]; a.fact.isHolder(r) && r.Reason == ReasonDiskFailed {
		return false
	}
	last, ok := a.releases[a.fact.Holder]
	return a.fact.Released && a.release.to == a.fact.Holder && ok && now < last.at+a.tm.Blackout()
}

// verdict tells whether a standby may be chosen, and if not, why.
func (a *Arbiter) verdict(now Time, r report) Verdict {
	v := Verdict{Node: r.Node, Revision: r.Revision}
	lag, known := a.lag(r)
	standsIn := a.hasWhatClientsSaw(now, r)
	switch {
	case a.reservedForHolder(now) && !a.fact.isHolder(r):
		v.Reason = ReasonAwaitsNewer
		v.Why = "only " + a.fact.Holder + " has all of the data: waiting for it"
	case a.justReleased(now, r):
		v.Reason = ReasonJustReleased
		v.Why = "it gave the term back a moment ago"
	case !a.isReady(r) && !standsIn:
		v.Reason = cmp.Or(r.Reason, ReasonOther)
		v.Why = r.Why
		v.Reported = true
	case r.NeverPromote:
		v.Reason = ReasonNever
		v.Why = "it is configured never to be promoted"
	case a.isCurrent(r), a.hasNewestRemainingData(now, r), standsIn:
	case known && !a.hasLasting(r):
		v.Reason = ReasonLag
		v.Why = fmt.Sprintf("it is %v behind, more than max_lag allows", lag.Round(time.Millisecond))
	case !slices.Contains(a.fact.InSync, r.Node) && !a.hasLasting(r):
		v.Reason = ReasonOutOfSync
		v.Why = "it was not in sync when the master was last seen"
	case r.FreshAge < 0 && !a.fact.Released && now < a.termSince+a.tm.Blackout() && !a.holderAwaitsStorer(now):
		v.Reason = ReasonAwaitsNewer
		v.Countdown = max(time.Second, (a.termSince + a.tm.Blackout() - now).Round(time.Second))
		// Release 8 reads the time in this sentence.
		v.Why = fmt.Sprintf("it has restarted since it was in sync; waiting %v for %s", v.Countdown, a.fact.Holder)
	}
	return v
}

// hasNewestRemainingData reports whether all other hosts that were in sync have lost writes that this one has, as a
// master does in a power cut. They refuse to serve, so waiting for newer data would last for ever.
func (a *Arbiter) hasNewestRemainingData(now Time, r report) bool {
	compared := false
	for _, node := range a.fact.InSync {
		if node == r.Node {
			continue
		}
		other := a.reports[node]
		if other.Reason != ReasonOutdated || !a.isFresh(now, other) || other.Revision >= r.Revision {
			return false
		}
		compared = true
	}
	return compared
}

// choose returns the successor: the requested host if it is fit, else the one with the highest
// revision. A host whose promotion is in doubt comes after the others, and one that has just
// released a term comes last. But first of all come the confirmers, unless a person forces another.
func (a *Arbiter) choose(now Time, forced bool, j *Judgement) string {
	wanted := a.release.to
	if a.requested != nil && a.requested.To != "" {
		wanted = a.requested.To
	}
	rank := func(r report) int {
		if a.mayLoseWrites(now, r) && (!forced || r.Node != wanted) {
			return a.rank(now, r, wanted, forced)
		}
		return a.rank(now, r, wanted, forced) + lastingBonus
	}
	var best *report
	for _, r := range a.freshReports(now) {
		isForced := forced && r.Node == wanted
		holdsTerm := r.Node == a.fact.Holder && !a.fact.Released
		replacesMachine := isForced && r.Machine != a.fact.Machine
		awaits := a.awaitedStorers(now, r)
		if holdsTerm && !replacesMachine && awaits == "" {
			continue
		}
		v := a.verdict(now, r)
		switch {
		case awaits != "" && (holdsTerm || v.Reason == ""):
			v = Verdict{
				Node:     r.Node,
				Revision: r.Revision,
				Reason:   ReasonAwaitsStorer,
				Why:      lacksStored(awaits),
				Awaits:   awaits,
			}
		case v.Reason == "" && j.Over && a.mayLoseWrites(now, r): // until then a switchover could bring it the rest
			v.Reason = ReasonMayLack
			v.Why = lacksWrites
		}
		j.Verdicts = append(j.Verdicts, v)
		if v.Reason != "" && !isForced {
			j.block(v.Reason, r.Node, v.Text())
			j.Notes = append(j.Notes, fmt.Sprintf("%s: revision %d; %s", r.Node, r.Revision, v.Text()))
			continue
		}
		lag, _ := a.lag(r)
		note := fmt.Sprintf("%s lag %v", ReadyNotePrefix(r.Node, r.servedRevision()), lag.Round(time.Millisecond))
		if v.Reason != "" {
			note = fmt.Sprintf("%s: revision %d; %s; forced all the same", r.Node, r.servedRevision(), v.Text())
		}
		if r.DiskBusy {
			note += "; its disk is busy"
		}
		j.Notes = append(j.Notes, note)
		if best == nil || cmp.Or(
			cmp.Compare(rank(r), rank(*best)),
			a.compareData(r, *best),
			cmp.Compare(r.Priority, best.Priority),
			cmp.Compare(best.Node, r.Node)) > 0 {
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
	confirmerBonus // outweighs the others
	lastingBonus   = 2 * confirmerBonus
)

func (a *Arbiter) rank(now Time, r report, wanted string, forced bool) int {
	rank := rankOrdinary
	switch {
	case r.Node == wanted:
		rank = rankWanted
	case a.hadItsTurn(now, r, a.tm.Blackout()):
		return rankReleased // even as a confirmer
	case a.releasedWithin(now, r, a.tm.Blackout()):
		rank = rankReleased
	case r.Doubt:
		rank = rankDoubtful
	}
	if !a.mayLackWrites(r) || (forced && r.Node == wanted) {
		rank += confirmerBonus
	}
	return rank
}

// compareData prefers the higher revision, then the disk that responds. Among hosts that have every acknowledged
// write the disk comes first.
func (a *Arbiter) compareData(x, y report) int {
	disk := 0
	if x.DiskBusy != y.DiskBusy {
		disk = 1
		if x.DiskBusy {
			disk = -1
		}
	}
	if disk != 0 && a.hasAll(x) && a.hasAll(y) {
		return disk
	}
	return cmp.Or(cmp.Compare(x.servedRevision(), y.servedRevision()), disk)
}

// inSync returns the hosts that have the newest data: the holder that serves, and the standbys
// that are ready and new enough. While no holder serves the committed set stays as it
// is.
func (a *Arbiter) inSync(now Time) (set []string, changed bool) {
	first := a.fact.ServedTerm != a.fact.Term
	switch {
	case a.lastServingAck == 0 || a.lastServingAck < a.termSince || a.fact.Released || now > a.lastServingAck+2*a.tm.Renew():
		return nil, false
	case now < a.inSyncProposedAt+a.tm.Renew() && a.inSyncProposedTerm == a.fact.Term:
		return nil, false // a proposal is on its way
	}
	set = append(a.inSyncBuffer[:0], a.fact.Holder)
	for _, r := range a.reports {
		if a.isCurrent(r) && a.isReady(r) && r.Node != a.fact.Holder && a.isFresh(now, r) {
			set = append(set, r.Node)
		}
	}
	// A host that has caught up is recorded at once, because a failover is safe only from then
	// on. One that fell behind is removed later: a short delay does not count, and a new
	// arbiter has to hear all hosts first.
	justProposed := now < a.inSyncProposedAt+a.tm.TTL && a.inSyncProposedTerm == a.fact.Term
	if !first && (now < a.termSince+a.tm.TTL || justProposed) {
		for _, n := range a.fact.InSync {
			if !slices.Contains(set, n) {
				set = append(set, n)
			}
		}
	}
	slices.Sort(set)
	a.inSyncBuffer = set
	if !first && slices.Equal(set, a.fact.InSync) && a.tenure() == a.fact.Tenure {
		return nil, false
	}
	return slices.Clone(set), true
}
