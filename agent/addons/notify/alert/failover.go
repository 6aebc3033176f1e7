package alert

import (
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

// maxFailovers limits those of one message to the newest.
const maxFailovers = 4

// NeedsHistory reports whether an observation in a term has to have the history.
func (l Ledger) NeedsHistory(term uint64) bool { return l.Term != 0 && term > l.Term }

// isFailover reports whether the master changed because one failed. A switchover has no By.
func isFailover(c api.Change) bool {
	return c.Previous != "" && c.Previous != c.Holder && (c.Automatic || !c.FailedAt.IsZero() || c.By != "")
}

// unreportedFailovers returns the failovers that are news, oldest first, and the term that the ledger has once they are sent.
// A failover is over in seconds and may leave no problem behind, so it is read from the history. It waits until the new
// master serves, since only then its duration and its loss are known.
func (a analysis) unreportedFailovers() (failovers []api.Change, term uint64) {
	s := a.Status
	switch {
	case !s.Quorum.HaveQuorum:
		return nil, a.ledger.Term
	case a.ledger.Term == 0: // the earlier ones had no listener
		return nil, s.Term
	case len(a.History.Changes) == 0:
		return nil, a.ledger.Term
	}
	for _, c := range slices.Backward(a.History.Changes) {
		if c.Term > a.ledger.Term && isFailover(c) {
			failovers = append(failovers, c)
		}
	}
	newest := a.History.Changes[0]
	if len(failovers) > 0 && newest.ServedAt.IsZero() && !serves(s) {
		return nil, a.ledger.Term
	}
	return failovers[max(0, len(failovers)-maxFailovers):], max(a.ledger.Term, newest.Term)
}

// reportOf describes a failover. The present term counts as served even if the history lacks the master's note.
func reportOf(c api.Change, s api.Status) api.FailoverReport {
	r := api.FailoverReport{Term: c.Term, Failed: sanitize.Line(c.Previous, 64), Successor: sanitize.Line(c.Holder, 64), Lossless: c.Lossless,
		Served: !c.ServedAt.IsZero() || c.Term == s.Term && serves(s)}
	if !c.ServedAt.IsZero() && !c.FailedAt.IsZero() {
		r.Seconds = max(1, c.ServedAt.Sub(c.FailedAt).Round(time.Second).Seconds())
	}
	return r
}

func failoverTitle(r api.FailoverReport) string {
	switch {
	case !r.Served:
		return r.Failed + " failed, and " + r.Successor + " could not take over"
	case r.Seconds == 0:
		return r.Failed + " failed, and " + r.Successor + " took over"
	}
	return fmt.Sprintf("%s failed, and %s took over after %.0f s", r.Failed, r.Successor, r.Seconds)
}

// failoverAdvice tells what a failover leaves to the owner.
func failoverAdvice(r api.FailoverReport, members []Member) (lines []string) {
	removed := !slices.ContainsFunc(members, func(m Member) bool { return m.Node == r.Failed })
	if removed { // to start it could make a second master
		lines = append(lines, "Keep "+r.Failed+" switched off: it is no longer a member.")
	}
	switch {
	case !r.Served || r.Lossless:
	case removed:
		lines = append(lines, "The last changes in Kubernetes may be missing.")
	default:
		lines = append(lines, "The last changes in Kubernetes may be missing: `sudo relevo diff-lost` on "+r.Failed+" lists them.")
	}
	return lines
}

// failoverFacts tells of the failovers but the newest so many, which the title has, and what a further one would do.
func failoverFacts(failovers []api.FailoverReport, titled int, s api.Status) (lines []string) {
	for _, r := range failovers[:len(failovers)-titled] {
		lines = append(lines, "Also: "+failoverTitle(r))
	}
	if titled > 0 && serves(s) && cannotFailOver(s) {
		lines = append(lines, "If "+s.Master.Node+" fails too, Kubernetes stays down.")
	}
	return lines
}
