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

// confirmersTimeout limits the wait for the voters to commit a set of confirmers. The gate asks again meanwhile.
const confirmersTimeout = time.Second

// AskConfirmers sends the gate's request for a new set of confirmers to the arbiter. It returns the answer as an event
// for [lease.Gate].
func (s *Supervisor) AskConfirmers(ctx context.Context, action lease.AskConfirmers) (lease.Recorded, error) {
	request := confirmersRequest{action.Term, s.cluster.Machine, action.Base, action.Set, s.isUnproven(ctx, action.Set)}
	ctx, cancel := context.WithTimeout(ctx, confirmersTimeout)
	defer cancel()
	return cluster.CallArbiter(ctx, s.cluster.Arbiter, PathConfirmers, request, s.handleConfirmers)
}

// handleConfirmers passes the master's request for a new set of confirmers to the arbiter's state machine. It waits until no
// change of the set is in flight, and returns the ID of the committed set.
func (s *Supervisor) handleConfirmers(ctx context.Context, from string, in confirmersRequest) (recorded lease.Recorded, err error) {
	c := s.controller
	for _, m := range in.Set.All() {
		if err := peer.ValidNode(m.Node); err != nil {
			return recorded, err
		}
	}
	asked := lease.ConfirmersAsked{
		From:     from,
		Machine:  in.Machine,
		Term:     in.Term,
		Base:     in.Base,
		Set:      in.Set,
		Unproven: in.Unproven,
	}
	ctx, cancel := context.WithTimeout(ctx, confirmersTimeout)
	defer cancel()
	for {
		var recording bool
		changed := s.cluster.Changed()
		err := c.runInLoop(ctx, func() {
			c.step(c.runCtx, asked)
			recorded = lease.Recorded{Term: c.fact.ServedTerm, ID: c.fact.Confirmers.ID}
			recording = c.arbiter.RecordsConfirmers()
		})
		if err != nil || !recording {
			return recorded, err
		}
		select {
		case <-ctx.Done():
			return recorded, ctx.Err()
		case <-changed:
		}
	}
}

// proposeInOrder hands a command to raft in the background, once the command of the previous call is done. An older
// set of confirmers must never overtake a newer one.
func (c *controller) proposeInOrder(ctx context.Context, cmd quorum.Command) {
	previous := c.lastProposal
	done := make(chan struct{})
	c.lastProposal = done
	c.runInBackground(ctx, c.timings.TTL, func(ctx context.Context) {
		defer close(done)
		if previous != nil {
			<-previous // bounded: the previous call has the same time limit, and began earlier
		}
		if ctx.Err() != nil {
			return
		}
		if err := c.quorum.Apply(ctx, cmd); err != nil {
			c.log.Warn("proposal not committed", "op", cmd.Op, "term", cmd.Term, "err", err)
		}
	})
}
