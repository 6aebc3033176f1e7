package host

import (
	"slices"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/replica"
)

// newFormerDatastore returns what the follower needs to reuse this host's datastore as its replica after this host has
// handed the mastership over, instead of fetching everything from the new master.
func newFormerDatastore(cfg Config, own replica.Movable, source *replica.Source) *replica.FormerDatastore {
	return &replica.FormerDatastore{
		Own: own, Source: source, SuccessorTimeout: cfg.Config.Candidate.ControlPlane.API.StartTimeout,
		Handover: func() replica.Handover {
			return describeHandover(cfg.Journal.LoadOwnTerm(), cfg.Cluster.Quorum.State())
		},
	}
}

// describeHandover tells whether this host's datastore, which it served as the master of ownTerm, can become its
// replica. state is the voters' record of the terms. The result is the zero Handover, meaning no, if a later term began
// without this host releasing ownTerm: the datastore may then have writes that the next master lacks. Succeeded means
// that a later master has begun to serve.
func describeHandover(ownTerm uint64, state quorum.State) replica.Handover {
	released := slices.ContainsFunc(state.History, func(c quorum.Change) bool { return c.Term == ownTerm+1 && c.Released })
	if state.Term > ownTerm && !released {
		return replica.Handover{}
	}
	return replica.Handover{Term: ownTerm, Succeeded: state.Served > ownTerm}
}
