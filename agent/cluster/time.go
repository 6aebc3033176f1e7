package cluster

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Now returns the time of day as most members have it. Whatever ends at a time of day, or is stored with one for
// all to read, goes by it.
func (d *Directory) Now() time.Time { return d.Identity.Clock.Now() }

// ClockAhead returns how far the clock of a member is ahead of that; 0 = it agrees, or is not known.
func (d *Directory) ClockAhead(node string) time.Duration {
	if node == d.Config.Node {
		node = ""
	}
	return d.Identity.Clock.Ahead(node)
}

// InClusterTime returns v, which has times by the clock of a member, with the times of the cluster.
func InClusterTime[T any](d *Directory, node string, v T) T {
	ahead := d.ClockAhead(node)
	if ahead == 0 {
		return v
	}
	var own T // others may be reading the lists of v
	if text, err := json.Marshal(v); err != nil || json.Unmarshal(text, &own) != nil {
		return v
	}
	sanitize.Shift(&own, -ahead)
	return own
}

// clockInterval is how often the servers of raft read each other's clocks, unless other calls tell them.
const clockInterval = time.Minute

// ReadClocks calls those servers of raft whose time this host has not heard lately.
func (d *Directory) ReadClocks(ctx context.Context) {
	servers, _ := d.Servers() // without them this host decides nothing
	var wg sync.WaitGroup
	for _, s := range servers {
		m, _ := d.Member(s.Node)
		if ago, ok := d.Identity.Clock.Heard(s.Node); s.Node != d.Config.Node && m.Status == gossip.Alive && (!ok || ago > clockInterval) {
			wg.Go(func() { _ = d.Ask(ctx, s.Node, PathMemberState, Empty{}, nil) }) // any answer has the time
		}
	}
	wg.Wait()
}
