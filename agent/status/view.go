package status

import (
	"context"
	"maps"
	"slices"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// Agreed returns what the voters agreed on. It asks the other members only if raft does not tell
// this host.
func (r *Reporter) Agreed(ctx context.Context) (cluster.View, error) {
	if v, err := r.cluster.OwnView(); err != nil || v.Includes(r.node) {
		return v, err
	}
	answers, _ := r.AskAll(ctx)
	return r.viewFrom(answers)
}

// viewFrom works like Agreed with answers that are there already.
func (r *Reporter) viewFrom(answers map[string]Summary) (cluster.View, error) {
	if v, err := r.cluster.OwnView(); err != nil || v.Includes(r.node) {
		return v, err
	}
	return bestView(answers), nil
}

// OthersView returns what the other members know of the agreement.
func (r *Reporter) OthersView(ctx context.Context) cluster.View {
	answers, _ := r.AskAll(ctx)
	delete(answers, r.node)
	return bestView(answers)
}

// bestView returns the view of the member that most answers list as one of raft's servers. So a
// member that only lists itself does not win. Among equals the newest term counts, and then a view
// that has an arbiter.
func bestView(answers map[string]Summary) (best cluster.View) {
	listed := map[string]int{} // how many views have a node
	for _, s := range answers {
		if s.View == nil {
			continue
		}
		for i, server := range s.View.Servers {
			first := slices.IndexFunc(s.View.Servers, func(o quorum.Server) bool { return o.Node == server.Node })
			if first == i { // a node counts once in each view
				listed[server.Node]++
			}
		}
	}
	most := 0
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		s := answers[node]
		if v, n := s.View, listed[node]; v != nil && (n > most || n == most && (v.Term > best.Term || v.Term == best.Term && best.Arbiter == "")) {
			most, best = n, *v
			best.Arbiter = s.Arbiter
		}
	}
	return best
}
