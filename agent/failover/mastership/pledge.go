package mastership

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// PathPledge is the path of the call with which a master that misses the arbiter asks a voter itself (S10).
const PathPledge = "/v1/lease/pledge"

type pledgeRequest struct {
	lease.Claim
	TTL    time.Duration `json:"ttl"`
	Voters []string      `json:"voters"` // among which the sender counts its majority
}

type pledgeReply struct {
	Pledged bool   `json:"pledged"`
	Arbiter string `json:"arbiter,omitempty"` // as far as the voter knows
}

// askPledges asks all voters at once. A call that is cancelled loses its connection, so each runs to its end.
func (c *controller) askPledges(ctx context.Context, a lease.AskPledges) {
	if c.pledging >= maxUnanswered {
		return
	}
	c.pledging++
	req := pledgeRequest{lease.Claim{Term: a.Term, Machine: c.machine}, c.timings.TTL, c.voters()}
	renewal, known := c.renewRequest(lease.SendRenewal{Term: a.Term, Epoch: c.fact.Epoch}), c.leader
	c.background(ctx, c.timings.TTL/3, func(ctx context.Context) {
		sent := c.clock()
		var pledges atomic.Int32
		var redirect sync.Once
		var calls sync.WaitGroup
		for _, node := range req.Voters {
			calls.Go(func() {
				rep, err := c.askPledge(ctx, node, req)
				if err != nil {
					c.log.Debug("no pledge", "voter", node, "err", err)
					return
				}
				if rep.Pledged && int(pledges.Add(1)) == len(req.Voters)/2+1 {
					c.post(c.base, lease.Pledged{Term: a.Term, SentAt: sent})
				}
				// This host's raft does not learn of a new arbiter while it waits for the disk.
				if rep.Arbiter != known && rep.Arbiter != c.node && slices.Contains(req.Voters, rep.Arbiter) {
					redirect.Do(func() { c.renewAt(ctx, rep.Arbiter, renewal) })
				}
			})
		}
		calls.Wait()
		_ = c.runInLoop(c.base, func() { c.pledging-- })
	})
}

func (c *controller) askPledge(ctx context.Context, node string, req pledgeRequest) (rep pledgeReply, err error) {
	if node == c.node {
		return c.handlePledge(ctx, node, req)
	}
	err = c.peers.PostJSON(ctx, node, PathPledge, req, &rep)
	return rep, err
}

// renewAt sends a renewal to a host that a voter takes for the arbiter.
func (c *controller) renewAt(ctx context.Context, arbiter string, req RenewRequest) {
	var rep RenewReply
	if sent := c.clock(); c.peers.PostJSON(ctx, arbiter, PathRenew, req, &rep) == nil && rep.OK {
		c.acked(req, sent, rep)
	}
}

// handlePledge gives a pledge, unless this voter hears an arbiter. That one would replace a master that it cannot
// hear, and the pledge would only delay the next.
func (c *controller) handlePledge(ctx context.Context, from string, in pledgeRequest) (rep pledgeReply, refusal error) {
	if rep.Arbiter = c.quorum.HeardArbiter(); rep.Arbiter != "" && from != c.node {
		return rep, nil
	}
	if !c.quorum.CaughtUp() {
		return rep, errors.New("its agent has started, and has not heard an arbiter yet")
	}
	err := c.runInLoop(ctx, func() {
		c.observeQuorum(c.base)
		if !slices.Equal(in.Voters, c.voters()) {
			refusal = errors.New("it knows other voters")
			return
		}
		refusal = c.arbiter.Pledge(c.clock(), from, in.Claim, in.TTL)
	})
	if c.quorum.IsLeader() {
		rep.Arbiter = c.node
	}
	rep.Pledged = err == nil && refusal == nil
	return rep, errors.Join(err, refusal)
}
