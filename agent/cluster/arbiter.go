package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"relevo.dev/relevo/agent/cluster/gossip"
)

// ErrNoArbiter means that this host finds no arbiter.
var ErrNoArbiter = errors.New("there is no quorum, or this host cannot reach it")

// ArbiterClient finds the arbiter and calls it.
type ArbiterClient struct {
	Node   string // this host
	Quorum leaderAPI
	Peers  Peers
	// Seek asks the members for the arbiter, on a host that does not learn it from raft. It returns "" if
	// nobody knows.
	Seek func(ctx context.Context) string
}

// leaderAPI is the part of [quorum.Quorum] that names the arbiter.
type leaderAPI interface {
	Leader() string
	IsLeader() bool
}

// Peers calls other agents.
type Peers interface {
	PostJSON(ctx context.Context, node, path string, in, out any) error
}

// CallArbiter calls the arbiter. If this host is the arbiter, it calls local instead.
func CallArbiter[In, Out any](
	ctx context.Context, c *ArbiterClient, path string, in In,
	local func(ctx context.Context, from string, in In) (Out, error),
) (Out, error) {
	var out Out
	arbiter := c.Quorum.Leader()
	if arbiter == "" {
		arbiter = c.Seek(ctx)
	}
	switch arbiter {
	case "":
		return out, ErrNoArbiter
	case c.Node:
		return local(ctx, c.Node, in)
	default:
		err := c.Peers.PostJSON(ctx, arbiter, path, in, &out)
		return out, err
	}
}

const (
	// ArbiterPoll is the time between two checks for an arbiter.
	ArbiterPoll = 50 * time.Millisecond
	// ArbiterTimeout limits the wait for an arbiter: an election takes less.
	ArbiterTimeout = 2 * time.Second
)

// Await waits until an arbiter is known, so that a request does not fail only because the arbiter
// changes at that moment.
func (c *ArbiterClient) Await(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, ArbiterTimeout)
	defer cancel()
	ticker := time.NewTicker(ArbiterPoll)
	defer ticker.Stop()
	for !c.hasArbiter(ctx) {
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: `relevo members` shows which voters are missing: switch them on, or repair the network. "+
				"Only if they are lost for good: `sudo relevo recover` on a candidate that is left", ErrNoArbiter)
		case <-ticker.C:
		}
	}
	return nil
}

// hasArbiter reports whether raft or the other members name an arbiter that can be called.
func (c *ArbiterClient) hasArbiter(ctx context.Context) bool {
	switch c.Quorum.Leader() {
	case "":
		return c.Seek(ctx) != ""
	case c.Node: // if it was elected a moment ago, it may not have applied the log yet
		return c.Quorum.IsLeader()
	}
	return true
}

// FindArbiter asks the voters which host is the arbiter. It returns the host that most of them name, since a member
// may falsely gossip that it votes. It returns "" if none names another host. On a host whose own raft is kept up
// to date, it asks nobody and returns "".
func (d *Directory) FindArbiter(ctx context.Context) (best string) {
	// A host whose raft is left behind asks too, unless its disk works and its raft has never caught up. As the holder,
	// that host could not serve: finding the arbiter would only let it renew the lease, and so block a standby.
	mustAsk := d.StateDiskFailed() || (d.RaftLeftBehind() && d.Quorum.CaughtUp())
	if d.ReceivesRaftLog() && !mustAsk {
		return ""
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	voters := d.Voters(false)
	answers := make(chan string, len(voters)) // room for all: the loop below may end early
	for _, voter := range voters {
		go func() { answers <- d.askForArbiter(ctx, voter) }()
	}
	mentions := map[string]int{}
	for range voters {
		arbiter := <-answers
		if arbiter == "" || arbiter == d.Config.Node {
			continue
		}
		mentions[arbiter]++
		if mentions[arbiter] > mentions[best] {
			best = arbiter
		}
		if 2*mentions[best] > len(voters) {
			break
		}
	}
	return best
}

// askForArbiter returns the arbiter that a voter names, or "" if the voter knows none or does not answer.
func (d *Directory) askForArbiter(ctx context.Context, voter string) string {
	var state MemberState
	if d.AskVoter(ctx, voter, PathMemberState, Empty{}, &state) != nil {
		return ""
	}
	return state.Arbiter
}

// Voters lists the other members that can be asked for the agreed state: the arbiter first, then the members that
// gossip that they vote. The caller sets isolated if this host's gossip reaches nobody. The list then also has the
// members that this host has ever met, that mDNS shows, or that have called it. It is cut at maxListedMembers.
func (d *Directory) Voters(isolated bool) []string {
	var nodes []string
	add := func(node string) {
		if node != "" && node != d.Config.Node && !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	add(d.Quorum.Leader())
	for _, node := range d.gossipedVoters() {
		add(node)
	}
	if isolated {
		known := d.Pool.Known()
		if len(known) > maxListedMembers { // the list is cut below, so vary it to reach a voter eventually
			rand.Shuffle(len(known), func(i, j int) { known[i], known[j] = known[j], known[i] })
		}
		for _, node := range known {
			add(node)
		}
		for _, node := range d.AnnouncedMembers() {
			add(node)
		}
		for _, node := range slices.Sorted(maps.Keys(d.Port.Callers())) {
			add(node)
		}
	}
	return nodes[:min(len(nodes), maxListedMembers)]
}

// gossipedVoters lists the other live members that are allowed to vote. Those that have a vote come first: callers
// keep only the first few, and in a large cluster most have no vote and may not know the agreed state. Members that
// are not in the roster come last: whoever has the gossip key can invent them.
func (d *Directory) gossipedVoters() []string {
	const (
		penaltyNoVote      = 1
		penaltyNotEnrolled = 2
	)
	var ranked [penaltyNoVote + penaltyNotEnrolled + 1][]string
	roster := d.Roster().Trust()
	for _, m := range d.Pool.Members() {
		if m.Status != gossip.Alive || m.Node == d.Config.Node || m.Tags[TagVoter] == "" {
			continue
		}
		rank := 0
		if m.Tags[TagHasVote] == "" {
			rank += penaltyNoVote
		}
		if _, enrolled := roster.Member(m.Node); !enrolled {
			rank += penaltyNotEnrolled
		}
		ranked[rank] = append(ranked[rank], m.Node)
	}
	return slices.Concat(ranked[:]...)
}

// PutFirst moves node to the front of nodes, or adds it there; "" changes nothing.
func PutFirst(node string, nodes []string) []string {
	if node == "" {
		return nodes
	}
	return append([]string{node}, slices.DeleteFunc(nodes, func(n string) bool { return n == node })...)
}
