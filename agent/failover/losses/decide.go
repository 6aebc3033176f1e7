package losses

import (
	"slices"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/replica/lost"
)

// needsReport reports whether an old database has writes that a client may have seen acknowledged, and that no operator
// chose to roll back. ungatedTerm is a term in which this host may have answered without waiting for its standbys.
func needsReport(database lost.Kept, history []quorum.Change, ungatedTerm uint64) bool {
	if !database.HasLostWrites() || offReport {
		return false
	}
	i := slices.IndexFunc(history, func(change quorum.Change) bool { return change.Term == database.Term })
	if i < 0 || database.Rewound { // the history cannot clear a term that it lacks, or a loss within a term
		return true
	}
	change := history[i]
	// The arbiter's note that a change lost no write does not count after ungatedTerm. Nor does it count if the holder
	// succeeded itself: the arbiter only assumes that such a holder still has what it wrote.
	followsUngatedTerm := database.Term == ungatedTerm+1
	lossless := !followsUngatedTerm && change.Holder != change.Previous && change.KeptAllWrites()
	return !lossless && !change.IsRestore()
}

// mayBeRestore reports whether the newest term may turn out to have begun with the restore of a backup: a person has
// requested it, and its holder has yet to record how it was promoted.
func mayBeRestore(history []quorum.Change) bool {
	if len(history) == 0 {
		return false
	}
	change := history[len(history)-1]
	_, promoted := change.PromotedIn()
	return change.By != "" && !promoted
}
