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

// PathPledge is the path of the call with which a master whose renewals fail asks a voter for a pledge (S10).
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

// askPledges asks all voters for a pledge at once, in the background, and posts a [lease.Pledged] when a majority has
// given one. If a voter names an arbiter that this host does not know, it sends a renewal there. It does not cancel the
// remaining calls once it has a majority, because a cancelled call loses its connection.
func (c *controller) askPledges(ctx context.Context, action lease.AskPledges) {
	if c.pledgeRounds >= maxUnanswered {
		return
	}
	c.pledgeRounds++
	req := pledgeRequest{lease.Claim{Term: action.Term, Machine: c.machine}, c.timings.TTL, c.voters()}
	majority := int32(len(req.Voters)/2 + 1)
	renewal := c.newRenewRequest(lease.SendRenewal{Term: action.Term, Epoch: c.fact.Epoch})
	knownLeader := c.leader
	c.runInBackground(ctx, c.timings.TTL/3, func(ctx context.Context) {
		sent := c.clock()
		var pledges atomic.Int32
		var redirected atomic.Bool
		var calls sync.WaitGroup
		for _, node := range req.Voters {
			calls.Go(func() {
				reply, err := c.askPledge(ctx, node, req)
				if err != nil {
					c.log.Debug("no pledge", "voter", node, "err", err)
					return
				}
				if reply.Pledged && pledges.Add(1) == majority {
					c.post(c.runCtx, lease.Pledged{Term: action.Term, SentAt: sent})
				}
				// This host's raft does not learn of a new arbiter while it waits for the disk.
				unknown := reply.Arbiter != knownLeader && reply.Arbiter != c.node && slices.Contains(req.Voters, reply.Arbiter)
				if unknown && redirected.CompareAndSwap(false, true) {
					c.renewAt(ctx, reply.Arbiter, renewal)
				}
			})
		}
		calls.Wait()
		_ = c.runInLoop(c.runCtx, func() { c.pledgeRounds-- })
	})
}

// askPledge asks one voter, which may be this host, for a pledge.
func (c *controller) askPledge(ctx context.Context, node string, req pledgeRequest) (reply pledgeReply, err error) {
	if node == c.node {
		return c.handlePledge(ctx, node, req)
	}
	err = c.peers.PostJSON(ctx, node, PathPledge, req, &reply)
	return reply, err
}

// renewAt sends a renewal to a host that a voter takes for the arbiter.
func (c *controller) renewAt(ctx context.Context, arbiter string, req RenewRequest) {
	var reply RenewReply
	sent := c.clock()
	if c.peers.PostJSON(ctx, arbiter, PathRenew, req, &reply) == nil && reply.OK {
		c.postAcked(req, sent, reply)
	}
}

// handlePledge answers a master's request for a pledge (S10). A voter that hears an arbiter gives none to another host,
// and names the arbiter instead: that arbiter replaces a master that it cannot hear, and a pledge would only delay this.
func (c *controller) handlePledge(ctx context.Context, from string, in pledgeRequest) (reply pledgeReply, refusal error) {
	if reply.Arbiter = c.quorum.HeardArbiter(); reply.Arbiter != "" && from != c.node {
		return reply, nil
	}
	if !c.quorum.CaughtUp() {
		return reply, errors.New("its agent has started, and has not heard an arbiter yet")
	}
	err := c.runInLoop(ctx, func() {
		c.observeQuorum(c.runCtx)
		if !slices.Equal(in.Voters, c.voters()) {
			refusal = errors.New("it knows other voters")
			return
		}
		refusal = c.arbiter.Pledge(c.clock(), from, in.Claim, in.TTL)
	})
	if c.quorum.IsLeader() {
		reply.Arbiter = c.node
	}
	reply.Pledged = err == nil && refusal == nil
	return reply, errors.Join(err, refusal)
}
