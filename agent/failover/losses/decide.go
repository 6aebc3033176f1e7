package losses

import (
	"slices"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/replica/lost"
)

// needsReport reports whether an old database has lasting writes that a client may have seen acknowledged, and that no
// operator chose to roll back. ungatedTerms are those in which this host may have answered without waiting for its
// standbys. acceptsLoss means that accept_lost_writes lets a master serve without its last writes.
func needsReport(database lost.Kept, history []quorum.Change, ungatedTerms []uint64, acceptsLoss bool) bool {
	if !database.HasLostWrites() || offReport {
		return false
	}
	// A master that goes on by itself after a power cut has all that it has acknowledged, unless its disk is an old copy.
	// The replica would show that.
	neverAcknowledged := database.UnderWay && !acceptsLoss
	if database.Rewound { // the history cannot clear a loss within a term
		return !neverAcknowledged
	}
	i := slices.IndexFunc(history, func(change quorum.Change) bool { return change.Term == database.Term })
	switch {
	case i < 0:
		return true
	case history[i].IsRestore():
		return false
	case history[i].Holder == history[i].Previous: // the arbiter only assumes that such a holder still has what it wrote
		return !neverAcknowledged || history[i].By != ""
	}
	// A takeover by the tiebreaker skips terms.
	followsUngatedTerm := slices.Contains(ungatedTerms, database.Term-1) || (i > 0 && slices.Contains(ungatedTerms, history[i-1].Term))
	return followsUngatedTerm || !history[i].KeptLastingWrites()
}

// tookOverFrom reports whether a term has followed an earlier one without an operator.
func tookOverFrom(history []quorum.Change, term, earlier uint64) bool {
	i := slices.IndexFunc(history, func(change quorum.Change) bool { return change.Term == term })
	return i > 0 && history[i-1].Term == earlier && history[i].Automatic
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
