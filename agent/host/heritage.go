package host

import (
	"slices"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/replica"
)

// heritage lets the follower take this host's own datastore for its copy.
func heritage(h Config, own replica.Movable, source *replica.Source) *replica.Heritage {
	return &replica.Heritage{
		Own: own, Source: source, Patience: h.Config.Candidate.ControlPlane.API.StartTimeout,
		Handover: func() replica.Handover { return handover(h.Journal.LoadOwnTerm(), h.Cluster.Quorum.State()) },
	}
}

// handover tells what became of own, the term of this host's own datastore.
func handover(own uint64, s quorum.State) replica.Handover {
	planned := slices.ContainsFunc(s.History, func(c quorum.Change) bool { return c.Term == own+1 && c.Released })
	if s.Term > own && !planned {
		return replica.Handover{}
	}
	return replica.Handover{Term: own, Succeeded: s.Served > own}
}
