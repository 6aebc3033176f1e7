package losses

import (
	"slices"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/legacy"
	"relevo.dev/relevo/agent/replica/lost"
)

// isLoss reports whether an old database has writes that a client may have seen acknowledged, and that no operator
// chose to roll back. ungated is a term in which this host may have bypassed its confirmers.
func isLoss(k lost.Kept, history []quorum.Change, ungated uint64) bool {
	if !k.Lost() || offReport {
		return false
	}
	i := slices.IndexFunc(history, func(c quorum.Change) bool { return c.Term == k.Term })
	if i < 0 || k.Rewound { // the history tells only how a term began
		return true
	}
	c := history[i]
	// The arbiter assumes that a holder which follows itself still has what it wrote.
	lossless := k.Term != ungated+1 && c.Holder != c.Previous && slices.Contains(c.Notes, lease.LosslessNote(c.Holder))
	return !lossless && !legacy.IsRestore(c.Reason, c.Notes, c.Holder)
}

// mayBeRestore reports whether the newest term was ordered, and its holder has yet to note how it was promoted.
func mayBeRestore(history []quorum.Change) bool {
	if len(history) == 0 {
		return false
	}
	c := history[len(history)-1]
	_, promoted := legacy.PromotedIn(c.Notes, c.Holder)
	return c.By != "" && !promoted
}
