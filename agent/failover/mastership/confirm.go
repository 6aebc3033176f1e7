package mastership

import (
	"context"
	"errors"
	"sync"

	"relevo.dev/relevo/agent/lease"
)

// PathRaftTerm is the path of the call with which the arbiter has another voter confirm it.
const PathRaftTerm = "/v1/raft/term"

type raftTermRequest struct {
	Clear lease.Claim `json:"clear,omitzero"` // an older release ignores it, and has given no pledge
}

type raftTermReply struct {
	RaftTerm uint64 `json:"raft_term"`
	Level    int    `json:"level,omitempty"` // [lease.Level] of the voter
}

// levels holds the feature level that each voter has told this host.
type levels struct {
	mu sync.Mutex
	of map[string]int
}

func (l *levels) set(node string, level int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.of == nil {
		l.of = map[string]int{}
	}
	l.of[node] = max(0, level)
}

// lowest returns the lowest level of the voters. One that has not answered counts as recorded.
func (l *levels) lowest(voters []string, recorded int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	least := lease.Level
	for _, node := range voters {
		level, known := l.of[node]
		if !known {
			level = recorded
		}
		least = min(least, level)
	}
	return least
}

// confirm asks a majority of the voters whether this host is still the arbiter, and tells its machine.
func (c *controller) confirm(ctx context.Context, a lease.Confirm) {
	recorded := c.fact.Tenure.Level
	diskless := c.diskless
	c.background(ctx, c.timings.TTL/3, func(ctx context.Context) {
		err := c.quorum.Confirm(ctx, c.askRaftTerm(a.Clear))
		if err != nil {
			c.log.Debug("quorum did not confirm", "err", err)
		}
		c.levels.set(c.node, lease.Level)
		done := lease.Confirmed{ID: a.ID, OK: err == nil, Cleared: a.Clear, Level: c.levels.lowest(c.voters(), recorded)}
		done.VotersDiskless = c.disks.VotersDiskless(diskless)
		_ = c.runInLoop(c.base, func() {
			if a.Clear != (lease.Claim{}) { // the machine has to know the voters that were asked
				c.observeQuorum(c.base)
			}
			c.step(c.base, done)
		})
	})
}

// askRaftTerm returns the question to another voter, for [quorum.Quorum.Confirm].
func (c *controller) askRaftTerm(claim lease.Claim) func(ctx context.Context, node string) (uint64, error) {
	return func(ctx context.Context, node string) (uint64, error) {
		var out raftTermReply
		err := c.peers.PostJSON(ctx, node, PathRaftTerm, raftTermRequest{claim}, &out)
		if err == nil {
			c.levels.set(node, out.Level)
		}
		return out.RaftTerm, err
	}
}

// handleRaftTerm answers askRaftTerm. The word of a host that forgot its vote counts for nothing: it may
// have elected another arbiter.
func (s *Supervisor) handleRaftTerm(ctx context.Context, _ string, in raftTermRequest) (raftTermReply, error) {
	if s.cluster.Quorum.Suspended() {
		return raftTermReply{}, errors.New("its vote is not renewed yet")
	}
	if in.Clear != (lease.Claim{}) {
		if err := s.clear(ctx, in.Clear); err != nil {
			return raftTermReply{}, err
		}
	}
	return raftTermReply{s.cluster.Quorum.RaftTerm(), lease.Level}, nil
}

// clear returns nil if this voter clears a new holder (S11). It waits a moment for a term that is on its way.
func (s *Supervisor) clear(ctx context.Context, claim lease.Claim) error {
	c := s.controller
	ctx, cancel := context.WithTimeout(ctx, c.timings.Renew())
	defer cancel()
	for {
		var refusal error
		changed, behind := s.cluster.Changed(), false
		err := c.runInLoop(ctx, func() { refusal, behind = c.arbiter.Clear(c.clock(), claim), c.fact.Term < claim.Term })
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
