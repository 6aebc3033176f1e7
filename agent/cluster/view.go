package cluster

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/util/sanitize"
)

// SummaryLimit limits the wait for the members' summaries.
const SummaryLimit = 1500 * time.Millisecond

// Known is the part of a member's summary that tells what the voters agreed on.
type Known struct {
	Arbiter string `json:"arbiter"`        // as the member knows it
	View    *View  `json:"view,omitempty"` // null if raft does not tell the member
}

// Agreed returns what the voters agreed on. It asks the other members only if raft does not tell
// this host, or is left behind.
func (d *Directory) Agreed(ctx context.Context) (View, error) {
	own, err := d.OwnView()
	informed := own.Includes(d.Config.Node)
	if err != nil || informed && !d.RaftLeftBehind() {
		return own, err
	}
	others := d.OthersView(ctx)
	if informed && others.Arbiter == "" {
		return own, nil
	}
	return others, nil
}

// Master returns the holder of the term, or an error if there is none.
func (d *Directory) Master(ctx context.Context) (string, error) {
	v, err := d.Agreed(ctx)
	if err == nil && (v.Holder == "" || v.Released) {
		err = errors.New("there is no master: `relevo status` shows why")
	}
	return v.Holder, err
}

// OthersView returns what the other members know of the agreement.
func (d *Directory) OthersView(ctx context.Context) View {
	ctx, cancel := context.WithTimeout(ctx, SummaryLimit)
	defer cancel()
	var mu sync.Mutex
	answers := map[string]Known{}
	d.EachOther(func(node string) {
		var k Known
		if d.Port.PostJSON(ctx, node, PathSummary, Empty{}, &k) != nil || d.Port.Guest(node) {
			return
		}
		sanitize.All(&k, sanitize.MaxItems)
		mu.Lock()
		defer mu.Unlock()
		answers[node] = k
	})
	return BestView(answers)
}

// EachOther calls ask for all other members that are alive, at the same time, and waits for them.
func (d *Directory) EachOther(ask func(node string)) {
	var wg sync.WaitGroup
	for _, m := range d.KnownMembers() {
		if m.Status == gossip.Alive && m.Node != d.Config.Node {
			wg.Go(func() { ask(m.Node) })
		}
	}
	wg.Wait()
}

// BestView returns the view of the member that most answers list as one of raft's servers. So a
// member that only lists itself does not win. Among equals the newest term counts, and then a view
// that has an arbiter. A view without its own member does not count: raft does not tell such a host.
func BestView(answers map[string]Known) (best View) {
	nodes := slices.DeleteFunc(slices.Sorted(maps.Keys(answers)), func(n string) bool { return answers[n].View == nil || !answers[n].View.Includes(n) })
	listed := map[string]int{} // how many views have a node
	for _, node := range nodes {
		servers := answers[node].View.Servers
		for i, server := range servers {
			if slices.IndexFunc(servers, func(o quorum.Server) bool { return o.Node == server.Node }) == i { // a node counts once in each view
				listed[server.Node]++
			}
		}
	}
	most := 0
	for _, node := range nodes {
		if v, n := answers[node].View, listed[node]; n > most || n == most && (v.Term > best.Term || v.Term == best.Term && best.Arbiter == "") {
			most, best = n, *v
			best.Arbiter = answers[node].Arbiter
		}
	}
	return best
}
