package alert

import (
	"fmt"
	"slices"
	"strings"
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

// unreported returns the failovers that are news, oldest first, and the term that the ledger has once they are sent.
// A failover is over in seconds and may leave no problem behind, so it is read from the history. It waits until the new
// master serves, since only then its duration and its loss are known.
func (a analysis) unreported() (failovers []api.Change, term uint64) {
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

// failoverText tells what happened, and what it cost.
func failoverText(r api.FailoverReport, c api.Change, o Observation) string {
	removed := !slices.ContainsFunc(o.Members, func(m Member) bool { return m.Node == c.Previous })
	text := "Failover: " + failoverTitle(r) + "."
	if c.Released || c.By != "" {
		text += "\n  Why: " + sanitize.Line(sanitize.Text(c.Reason, 200), 200)
	}
	switch {
	case !r.Served:
	case r.Lossless:
		text += "\n  Nothing was lost that Kubernetes had saved."
	case removed: // to start it could make a second master
		text += "\n  The last changes in Kubernetes may be missing."
	default:
		text += "\n  The last changes in Kubernetes may be missing: `sudo relevo diff-lost` on " + r.Failed + " lists them."
	}
	if removed {
		text += "\n  " + r.Failed + " is no longer a member: keep it switched off."
	}
	return text
}

// stillDown names the hosts that do not work.
func stillDown(s api.Status) string {
	var names []string
	otherwise := "All members are up."
	for _, p := range s.Problems {
		switch {
		case p.Code == api.CodeDiskFailed:
			otherwise = "All members answer, but the disk of " + sanitize.Line(p.Values.Node, 64) + " has failed."
		case namesAbsentHosts(p):
			names = append(names, hostsOf(p)...)
		}
	}
	if len(names) == 0 {
		return otherwise
	}
	slices.Sort(names)
	return "Hosts unreachable now: " + sanitize.Line(strings.TrimSpace(api.SomeOf(slices.Compact(names))), 400) + "."
}
