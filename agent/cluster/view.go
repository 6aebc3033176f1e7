package cluster

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/util/sanitize"
)

// SummaryLimit limits the wait for the members' summaries.
const SummaryLimit = 1500 * time.Millisecond

// SummaryView is the part of a member's summary that reports what the voters agreed on.
type SummaryView struct {
	Arbiter string `json:"arbiter"`        // as the member knows it
	View    *View  `json:"view,omitempty"` // null if raft does not replicate to the member
}

// AgreedView returns what the voters agreed on. It asks the other members only if raft does not replicate to
// this host, or this host's raft may be out of date.
func (d *Directory) AgreedView(ctx context.Context) (View, error) {
	local, err := d.OwnView()
	if err != nil {
		return local, err
	}
	inRaft := local.Includes(d.Config.Node)
	if inRaft && !d.RaftLeftBehind() {
		return local, nil
	}
	remote := d.OthersView(ctx)
	if inRaft && remote.Arbiter == "" {
		return local, nil
	}
	return remote, nil
}

// Master returns the holder of the term, or an error if there is none.
func (d *Directory) Master(ctx context.Context) (string, error) {
	v, err := d.AgreedView(ctx)
	if err == nil && (v.Holder == "" || v.Released) {
		err = errors.New("there is no master: `relevo status` shows why")
	}
	return v.Holder, err
}

// OthersView asks all other live members for the agreed state, and returns the [BestView] of their answers.
func (d *Directory) OthersView(ctx context.Context) View {
	ctx, cancel := context.WithTimeout(ctx, SummaryLimit)
	defer cancel()
	var mu sync.Mutex
	answers := map[string]SummaryView{}
	d.ForEachLivePeer(func(node string) {
		var answer SummaryView
		if d.Port.PostJSON(ctx, node, PathSummary, Empty{}, &answer) != nil || d.Port.Guest(node) {
			return
		}
		sanitize.All(&answer, sanitize.MaxItems)
		mu.Lock()
		defer mu.Unlock()
		answers[node] = answer
	})
	return BestView(answers)
}

// ForEachLivePeer calls ask for all other members that are alive, at the same time, and waits for them.
func (d *Directory) ForEachLivePeer(ask func(node string)) {
	var wg sync.WaitGroup
	for _, m := range d.KnownMembers() {
		if m.Status == gossip.Alive && m.Node != d.Config.Node {
			wg.Go(func() { ask(m.Node) })
		}
	}
	wg.Wait()
}

// BestView picks the most credible view among the members' answers: that of the member which most answers list as
// one of raft's servers. So a member that only lists itself does not win. In a tie the newest term wins, and then a
// view with an arbiter. An answer that does not list its own sender is ignored: raft does not replicate to that member.
func BestView(answers map[string]SummaryView) (best View) {
	nodes := slices.DeleteFunc(slices.Sorted(maps.Keys(answers)), func(node string) bool {
		view := answers[node].View
		return view == nil || !view.Includes(node)
	})
	mostListings := 0
	for _, node := range nodes {
		view := *answers[node].View
		listings := 0
		for _, other := range nodes {
			if answers[other].View.Includes(node) {
				listings++
			}
		}
		winsTie := view.Term > best.Term || (view.Term == best.Term && best.Arbiter == "")
		if listings > mostListings || (listings == mostListings && winsTie) {
			mostListings = listings
			best = view
			best.Arbiter = answers[node].Arbiter
		}
	}
	return best
}
