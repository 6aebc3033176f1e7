package mastership

import (
	"context"
	"errors"
	"sync"

	"relevo.dev/relevo/agent/lease"
)

// PathRaftTerm is the path of the call with which the arbiter asks a voter's raft term, to confirm that it still leads (S2).
const PathRaftTerm = "/v1/raft/term"

type raftTermRequest struct {
	Clear lease.Claim `json:"clear,omitzero"` // the new holder (S11)
}

type raftTermReply struct {
	RaftTerm uint64 `json:"raft_term"`
	Level    int    `json:"level,omitempty"` // [lease.Level] of the voter
}

// voterLevels holds the feature level that each voter has reported to this host.
type voterLevels struct {
	mu     sync.Mutex
	byNode map[string]int
}

func (l *voterLevels) set(node string, level int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byNode == nil {
		l.byNode = map[string]int{}
	}
	l.byNode[node] = max(0, level)
}

// lowest returns the lowest feature level among voters. For a voter that has not reported one, it assumes recorded,
// the level in the agreed state.
func (l *voterLevels) lowest(voters []string, recorded int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	least := lease.Level
	for _, node := range voters {
		level, known := l.byNode[node]
		if !known {
			level = recorded
		}
		least = min(least, level)
	}
	return least
}

// confirmLeadership asks a majority of the voters, in the background, whether this host is still the arbiter, and the
// standby of a pair as well (P1). The arbiter's state machine gets the result as a [lease.Confirmed].
func (c *controller) confirmLeadership(ctx context.Context, action lease.Confirm) {
	recorded := c.fact.Tenure.Level
	diskless := c.disklessSender
	arrived := c.clock()
	c.runInBackground(ctx, c.timings.TTL/3, func(ctx context.Context) {
		err := c.quorum.Confirm(ctx, c.raftTermQuery(action.Clear))
		if err == nil {
			err = c.pair.Cover(ctx, arrived)
		}
		if err != nil {
			c.log.Debug("quorum did not confirm", "err", err)
		}
		c.voterLevels.set(c.node, lease.Level)
		confirmed := lease.Confirmed{ID: action.ID, OK: err == nil, Cleared: action.Clear}
		confirmed.Level = c.voterLevels.lowest(c.voters(), recorded)
		confirmed.VotersDiskless = c.disks.DiskFailuresBreakQuorum(diskless)
		_ = c.runInLoop(c.runCtx, func() {
			if action.Clear != (lease.Claim{}) { // c.arbiter must first learn of any change of the voters (S11)
				c.observeQuorum(c.runCtx)
			}
			c.step(c.runCtx, confirmed)
		})
	})
}

// raftTermQuery returns the function with which [quorum.Quorum.Confirm] asks another voter for its raft term. That
// function also records the voter's feature level. A claim that is not zero asks the voter to clear a new holder.
func (c *controller) raftTermQuery(claim lease.Claim) func(ctx context.Context, node string) (uint64, error) {
	return func(ctx context.Context, node string) (uint64, error) {
		var reply raftTermReply
		err := c.peers.PostJSON(ctx, node, PathRaftTerm, raftTermRequest{claim}, &reply)
		if err == nil {
			c.voterLevels.set(node, reply.Level)
		}
		return reply.RaftTerm, err
	}
}

// handleRaftTerm returns this voter's raft term and feature level to the arbiter. A host that has forgotten its vote
// refuses, since it may have elected another arbiter. So does one that cannot clear the new holder in the request.
func (s *Supervisor) handleRaftTerm(ctx context.Context, _ string, in raftTermRequest) (raftTermReply, error) {
	if s.cluster.Quorum.Suspended() {
		return raftTermReply{}, errors.New("its vote is not renewed yet")
	}
	if in.Clear != (lease.Claim{}) {
		if err := s.clearNewHolder(ctx, in.Clear); err != nil {
			return raftTermReply{}, err
		}
	}
	return raftTermReply{s.cluster.Quorum.RaftTerm(), lease.Level}, nil
}

// clearNewHolder returns nil if this voter has no objection to the new holder that makes claim (S11). If the claimed
// term has not reached this voter yet, it waits for it for one renewal interval.
func (s *Supervisor) clearNewHolder(ctx context.Context, claim lease.Claim) error {
	c := s.controller
	ctx, cancel := context.WithTimeout(ctx, c.timings.RenewInterval())
	defer cancel()
	for {
		var refusal error
		var behind bool
		changed := s.cluster.Changed()
		err := c.runInLoop(ctx, func() {
			refusal = c.arbiter.Clear(c.clock(), claim)
			behind = c.fact.Term < claim.Term
		})
		if err != nil || !behind {
			return errors.Join(err, refusal)
		}
		select {
		case <-ctx.Done():
			return refusal
		case <-changed:
		}
	}
}
