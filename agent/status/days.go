package status

import (
	"context"
	"sync"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/health"
)

// Days returns the last day of all members that answer. Those of the first release keep none.
func (r *Reporter) Days(ctx context.Context) (api.Days, error) {
	ctx, cancel := context.WithTimeout(ctx, cluster.SummaryLimit)
	defer cancel()
	own := cluster.InClusterTime(r.cluster, r.node, r.parts.Monitor.Day())
	out := api.Days{Step: health.DayStep.Seconds(), EarlyStep: health.EarlyStep.Seconds(), Nodes: map[string]health.Day{r.node: own}}
	var mu sync.Mutex
	r.cluster.ForEachLivePeer(func(node string) {
		var d health.Day
		if r.cluster.Port.PostJSON(ctx, node, PathDay, cluster.Empty{}, &d) != nil {
			return
		}
		sanitize.All(&d, health.DayPoints)
		mu.Lock()
		defer mu.Unlock()
		out.Nodes[node] = cluster.InClusterTime(r.cluster, node, d)
	})
	return out, nil
}

func (r *Reporter) handleDay(context.Context, string, cluster.Empty) (health.Day, error) {
	return r.parts.Monitor.Day(), nil
}
