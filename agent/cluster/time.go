package cluster

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Now returns the cluster's time: the time of day on which most members agree. Use it for deadlines and timestamps
// that other members read.
func (d *Directory) Now() time.Time { return d.Identity.Clock.Now() }

// ClockAhead returns how far a member's clock is ahead of the cluster's time, or 0 if it agrees or is not known.
func (d *Directory) ClockAhead(node string) time.Duration {
	if node == d.Config.Node {
		node = "" // the clock's name for this host
	}
	return d.Identity.Clock.Ahead(node)
}

// InClusterTime returns value with all its timestamps converted from node's clock to the cluster's time.
func InClusterTime[T any](d *Directory, node string, value T) T {
	ahead := d.ClockAhead(node)
	if ahead == 0 {
		return value
	}
	var clone T // a deep copy, since other goroutines may be reading the slices in value
	encoded, err := json.Marshal(value)
	if err != nil || json.Unmarshal(encoded, &clone) != nil {
		return value
	}
	sanitize.Shift(&clone, -ahead)
	return clone
}

// clockInterval is how old a sample of another raft server's clock may get. The answer to any call renews the sample.
const clockInterval = time.Minute

// ReadClocks calls each live server of raft from which this host has no recent clock sample.
func (d *Directory) ReadClocks(ctx context.Context) {
	servers, _ := d.Servers() // a host that knows no servers decides nothing, and needs no samples
	var wg sync.WaitGroup
	for _, s := range servers {
		if d.isLivePeer(s.Node) && d.clockSampleIsStale(s.Node) {
			wg.Go(func() { _ = d.Ask(ctx, s.Node, PathMemberState, Empty{}, nil) }) // any answer has the time
		}
	}
	wg.Wait()
}

// isLivePeer reports whether node is another member, and gossip shows it as alive.
func (d *Directory) isLivePeer(node string) bool {
	member, _ := d.Member(node)
	return node != d.Config.Node && member.Status == gossip.Alive
}

// clockSampleIsStale reports whether node's clock has not been read within clockInterval.
func (d *Directory) clockSampleIsStale(node string) bool {
	age, ok := d.Identity.Clock.Heard(node)
	return !ok || age > clockInterval
}
