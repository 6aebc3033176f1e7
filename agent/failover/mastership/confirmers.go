package mastership

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
)

// PathConfirmers is the path of the call with which the master changes the set of standbys that confirm its writes.
const PathConfirmers = "/v1/lease/confirmers"

type confirmersRequest struct {
	Term    uint64           `json:"term"`
	Machine uint64           `json:"machine"`
	Base    uint64           `json:"base"`
	Set     lease.Confirmers `json:"set"`

	Unproven bool `json:"unproven,omitempty"` // see [lease.ConfirmersAsked]
}

// recordLimit limits the wait for the voters. The gate asks again meanwhile.
const recordLimit = time.Second

// AskConfirmers carries a request of the gate to the arbiter, and returns the answer as an event for the gate.
func (s *Supervisor) AskConfirmers(ctx context.Context, a lease.AskConfirmers) (lease.Event, error) {
	request := confirmersRequest{a.Term, s.cluster.Machine, a.Base, a.Set, s.isUnproven(ctx, a.Set)}
	ctx, cancel := context.WithTimeout(ctx, recordLimit)
	defer cancel()
	r, err := cluster.CallArbiter(ctx, s.cluster.Arbiter, PathConfirmers, request, s.handleConfirmers)
	if peer.Unknown(err) {
		return lease.NotKept{}, nil
	}
	return r, err
}

// handleConfirmers answers with the set that is committed, when no other is on its way.
func (s *Supervisor) handleConfirmers(ctx context.Context, from string, in confirmersRequest) (r lease.Recorded, err error) {
	c := s.controller
	for _, m := range in.Set.Members {
		if err := peer.ValidNode(m.Node); err != nil {
			return r, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, recordLimit)
	defer cancel()
	for {
		changed, recording := s.cluster.Changed(), false
		err := c.runInLoop(ctx, func() {
			c.step(c.base, lease.ConfirmersAsked{From: from, Machine: in.Machine, Term: in.Term, Base: in.Base, Set: in.Set, Unproven: in.Unproven})
			r, recording = lease.Recorded{Term: c.fact.ServedTerm, ID: c.fact.Confirmers.ID}, c.arbiter.Recording()
		})
		if err != nil || !recording {
			return r, err
		}
		select {
		case <-ctx.Done():
			return r, ctx.Err()
		case <-changed:
		}
	}
}

// proposeInOrder hands a command to raft after the one before. An older set of confirmers must never overtake a
// newer one.
func (c *controller) proposeInOrder(ctx context.Context, cmd quorum.Command) {
	before, done := c.lastProposal, make(chan struct{})
	c.lastProposal = done
	c.background(ctx, c.timings.TTL, func(ctx context.Context) {
		defer close(done)
		if before != nil {
			<-before // it has the same limit, and began earlier
		}
		if ctx.Err() != nil {
			return
		}
		if err := c.quorum.Apply(ctx, cmd); err != nil {
			c.log.Warn("proposal not committed", "op", cmd.Op, "term", cmd.Term, "err", err)
		}
	})
}
