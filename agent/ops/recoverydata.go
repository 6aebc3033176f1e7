package ops

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/status"
)

const remedyLastResort = "continue only if that master cannot be repaired"

func dataWarning(what, remedy string) api.Finding {
	return api.Finding{Check: "data", Result: api.FindingWarning, What: what, Do: remedy}
}

// checkData reports which writes would be lost if a recovery made this host the master.
func (h *Handler) checkData(state quorum.State, answers map[string]status.Summary) api.Finding {
	if h.host == nil || answers[h.node].Standby == nil {
		remedy := "add a candidate then, and restore a backup there"
		for _, node := range slices.Sorted(maps.Keys(answers)) {
			if answers[node].Standby != nil {
				remedy = "then promote " + node + " with `sudo relevo failover " + node + " --force`"
				break
			}
		}
		return dataWarning("this host only votes, so there is no master afterwards", remedy)
	}
	if !h.readiness.HasNewest() {
		return h.checkReplica(state, answers)
	}
	if view, err := h.cluster.OwnView(); err == nil && view.Holder != h.node {
		what := fmt.Sprintf("this host has its own datastore, and never followed %s, the master of term %d: "+
			"all that was accepted in that term is lost", view.Holder, view.Term)
		return dataWarning(what, remedyLastResort)
	}
	return api.Finding{Check: "data", Result: api.FindingOK, What: "this host was the last master: nothing is lost"}
}

// checkReplica reports how complete this standby's replica is, or that another standby has a newer one.
func (h *Handler) checkReplica(state quorum.State, answers map[string]status.Summary) api.Finding {
	self := answers[h.node].Standby
	position := h.host.Follower.Position()
	if state.Served > 0 && !position.Complete {
		return obstacle("data", "this host has no complete replica of the datastore: "+cmp.Or(self.Why, "it was never finished"),
			"run this on another candidate, if one is left; if not, restore a backup")
	}
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		other := answers[node].Standby
		if other != nil && other.Ready && other.Revision != nil && int64(*other.Revision) > position.Revision {
			what := fmt.Sprintf("%s has a newer replica, up to revision %d; the one of this host ends at %d",
				node, *other.Revision, position.Revision)
			return dataWarning(what, "run this there instead")
		}
	}
	what := fmt.Sprintf("the replica ends at revision %d of term %d", position.Revision, position.Term)
	if position.Term < state.Served {
		what += fmt.Sprintf(". It is whole, but this host never followed the master of term %d: "+
			"all that was accepted in that term is lost", state.Served)
		return dataWarning(what, remedyLastResort)
	}
	if self.LagSeconds == nil {
		what += "; its age is not known, since this agent started after the master was lost. " +
			"What the master accepted after that revision is lost"
		return dataWarning(what, "")
	}
	age := time.Duration(*self.LagSeconds * float64(time.Second)).Round(time.Second)
	what += fmt.Sprintf("; it was complete %v ago, at %s", age, self.FreshAt.Local().Format(time.DateTime))
	if missing := position.Lag(); missing > 0 {
		what += fmt.Sprintf(". At least %d revisions are lost", missing)
	} else {
		what += ". What the master accepted after that is lost"
	}
	if !self.Ready {
		return dataWarning(what, "the promotion may fail: "+self.Why)
	}
	return dataWarning(what, "")
}
