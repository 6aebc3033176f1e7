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
	// Seek asks the members for the arbiter, on a host that raft does not tell it. It returns "" if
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
func CallArbiter[In, Out any](ctx context.Context, c *ArbiterClient, path string, in In, local func(ctx context.Context, from string, in In) (Out, error)) (Out, error) {
	var out Out
	to := c.Quorum.Leader()
	if to == "" {
		to = c.Seek(ctx)
	}
	switch to {
	case "":
		return out, ErrNoArbiter
	case c.Node:
		return local(ctx, c.Node, in)
	default:
		err := c.Peers.PostJSON(ctx, to, path, in, &out)
		return out, err
	}
}

const (
	// ArbiterPoll is the time between two looks for an arbiter.
	ArbiterPoll = 50 * time.Millisecond
	// ArbiterTimeout limits the wait for one: an election takes less.
	ArbiterTimeout = 2 * time.Second
)

// Await waits until an arbiter is known, so that an order does not fail only because the arbiter
// changes at that moment.
func (c *ArbiterClient) Await(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, ArbiterTimeout)
	defer cancel()
	t := time.NewTicker(ArbiterPoll)
	defer t.Stop()
	known := func() bool {
		switch c.Quorum.Leader() {
		case "":
			return c.Seek(ctx) != ""
		case c.Node: // elected a moment ago, it may not have applied the log yet
			return c.Quorum.IsLeader()
		}
		return true
	}
	for !known() {
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: `relevo members` shows which voters are missing: switch them on, or repair the network. Only if they are lost for good: `sudo relevo recover` on a candidate that is left", ErrNoArbiter)
		case <-t.C:
		}
	}
	return nil
}

// FindArbiter asks the voters which host is the arbiter. Only hosts need it that receive nothing from
// raft; on others it returns "". It believes the majority, since a member may falsely gossip that it
// votes.
func (d *Directory) FindArbiter(ctx context.Context) (best string) {
	// A holder whose raft has never caught up could not serve, and would only keep the lease from a standby.
	seeks := d.StateDiskFailed() || d.RaftLeftBehind() && d.Quorum.CaughtUp()
	if d.Informed() && !seeks {
		return ""
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	nodes := d.Voters(false)
	answers := make(chan string, len(nodes)) // room for all: the loop below may end early
	for _, node := range nodes {
		go func() {
			var s MemberState
			if d.AskVoter(ctx, node, PathMemberState, Empty{}, &s) != nil {
				s.Arbiter = ""
			}
			answers <- s.Arbiter
		}()
	}
	named := map[string]int{}
	for range nodes {
		arbiter := <-answers
		if arbiter == "" || arbiter == d.Config.Node {
			continue
		}
		if named[arbiter]++; named[arbiter] > named[best] {
			best = arbiter
		}
		if 2*named[best] > len(nodes) {
			break
		}
	}
	return best
}

// Voters lists other members to ask what was agreed on: the arbiter first, then those that gossip that
// they vote. If alone is set, it adds every member that was ever met, that mDNS shows or that has called,
// for a host that hears nobody.
func (d *Directory) Voters(alone bool) []string {
	var out []string
	add := func(node string) {
		if node != "" && node != d.Config.Node && !slices.Contains(out, node) {
			out = append(out, node)
		}
	}
	add(d.Quorum.Leader())
	for _, node := range d.gossipedVoters() {
		add(node)
	}
	if alone {
		known := d.Pool.Known()
		if len(known) > maxListed { // the voters are among them, so each attempt tries others
			rand.Shuffle(len(known), func(i, j int) { known[i], known[j] = known[j], known[i] })
		}
		for _, node := range known {
			add(node)
		}
		for _, node := range d.Announced() {
			add(node)
		}
		for _, node := range slices.Sorted(maps.Keys(d.Port.Callers())) {
			add(node)
		}
	}
	return out[:min(len(out), maxListed)]
}

// gossipedVoters lists the other live members that may vote. Callers keep only the first few, and in a large cluster
// most are in reserve and know nothing, so those with a vote come first. Members that are not enrolled come last:
// whoever has the gossip key can invent them.
func (d *Directory) gossipedVoters() []string {
	var ranked [4][]string
	roster := d.Roster().Trust()
	for _, m := range d.Pool.Members() {
		if m.Status != gossip.Alive || m.Node == d.Config.Node || m.Tags[TagVoter] == "" {
			continue
		}
		rank := 0
		if m.Tags[TagHasVote] == "" {
			rank++
		}
		if _, enrolled := roster.Member(m.Node); !enrolled {
			rank += 2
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
