package host

import (
	"slices"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/replica"
)

// newHeritage returns what the follower needs to reuse this host's own datastore as its replica after a switchover,
// instead of fetching everything from the new master.
func newHeritage(cfg Config, own replica.Movable, source *replica.Source) *replica.FormerDatastore {
	return &replica.FormerDatastore{
		Own: own, Source: source, SuccessorTimeout: cfg.Config.Candidate.ControlPlane.API.StartTimeout,
		Handover: func() replica.Handover {
			return describeHandover(cfg.Journal.LoadOwnTerm(), cfg.Cluster.Quorum.State())
		},
	}
}

// describeHandover tells from the voters' state how ownTerm, the term of this host's own datastore, has ended. It
// returns the zero Handover if a later term began without this host releasing ownTerm, because the datastore may then
// have writes that the next master lacks.
func describeHandover(ownTerm uint64, state quorum.State) replica.Handover {
	released := slices.ContainsFunc(state.History, func(c quorum.Change) bool { return c.Term == ownTerm+1 && c.Released })
	if state.Term > ownTerm && !released {
		return replica.Handover{}
	}
	return replica.Handover{Term: ownTerm, Succeeded: state.Served > ownTerm}
}
