package quorum

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// transferRest is the time for which a voter that did not take over as arbiter is not asked again.
// raft 1.8.0 gets stuck if it is asked twice while the first request still waits in the queue of a
// follower that cannot be reached (leadershipTransfer, the send to triggerDeferErrorCh): if its
// leadership ends then, it refuses every entry of its next one as "leadership transfer in
// progress". raft reads that queue after each call to the follower. Such a call waits while the
// follower is away (see heartbeats), so an absent one is not asked at all; and between two failed
// calls raft waits for up to ten seconds.
const transferRest = time.Minute

// errStuck ends an agent whose raft got stuck all the same.
var errStuck = errors.New("raft leads here and takes an old change of the leader for unfinished, so nothing can be agreed on: the agent ends, and systemd starts it again")

// TransferTo makes another voter the arbiter.
func (q *Quorum) TransferTo(ctx context.Context, node string) error {
	what := "making " + node + " the arbiter"
	if err := checkName("node", node); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	if !q.IsLeader() {
		return fmt.Errorf("%s: %w", what, q.notLeader())
	}
	if !q.MayTransferTo(node) {
		return fmt.Errorf("%s: it cannot be reached, or did not take over when it was asked within the last %v", what, q.times.transferRest)
	}
	s := q.server(node)
	return q.wait(ctx, what, &transfer{q.raft.LeadershipTransferToServer(s.ID, s.Address), q, node})
}

// GiveVoteTo makes another server the only voter in the place of this node. If it is interrupted both vote, and [Plan]
// takes one vote away.
func (q *Quorum) GiveVoteTo(ctx context.Context, node string) error {
	if q.trans.heartbeats.isAway(raft.ServerID(node)) { // with its vote added, nothing more could be agreed on
		return fmt.Errorf("giving the vote to %s: it cannot be reached", node)
	}
	if err := q.AddVoter(ctx, node); err != nil {
		return err
	}
	if err := q.Demote(ctx, q.cfg.Node); err != nil {
		return err
	}
	// Else it would notice only after a timeout that nobody leads, and that time would be taken from its lease.
	s, self := q.server(node), []byte(q.cfg.Node)
	now := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: self, Addr: self}}
	if err := q.trans.TimeoutNow(s.ID, s.Address, now, &raft.TimeoutNowResponse{}); err != nil {
		q.log.Info("the new voter elects itself a moment later", "node", node, "err", err)
	}
	return nil
}

// MayTransferTo reports whether node can be asked to become the arbiter.
func (q *Quorum) MayTransferTo(node string) bool {
	if q.times.transferRest == 0 {
		return true
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	at, ok := q.failedTransfers[node]
	return !q.trans.heartbeats.isAway(raft.ServerID(node)) && (!ok || time.Since(at) >= q.times.transferRest)
}

// transfer records that a transfer failed, even if nobody waits for it any more.
type transfer struct {
	raft.Future
	q    *Quorum
	node string
}

func (t *transfer) Error() error {
	err := t.Future.Error()
	// While another transfer is in progress, raft does not ask the node at all.
	if err != nil && !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		t.q.mu.Lock()
		defer t.q.mu.Unlock()
		if t.q.failedTransfers == nil {
			t.q.failedTransfers = map[string]time.Time{}
		}
		t.q.failedTransfers[t.node] = time.Now()
	}
	return err
}

// passOn makes another voter the arbiter when this agent stops, so that the others need not wait
// for a timeout.
func (q *Quorum) passOn() {
	servers, err := q.Servers()
	if err != nil || q.raft.State() != raft.Leader {
		return
	}
	for _, s := range servers {
		if s.Voter && s.Node != q.cfg.Node {
			ctx, cancel := context.WithTimeout(context.Background(), q.times.detect)
			defer cancel()
			if err := q.wait(ctx, "handing on the arbiter's duty", q.raft.LeadershipTransfer()); err != nil {
				q.log.Debug("stopping as arbiter without a successor", "err", err)
			}
			return
		}
	}
}

// errUnfit answers an arbiter that wants to hand its role to such a node.
var errUnfit = errors.New("its disk is full, or the other hosts cannot connect to it")

// SetUnreachable tells whether the other hosts fail to connect to this node.
func (q *Quorum) SetUnreachable(unreachable bool) { q.gate.unreachable.Store(unreachable) }

// Unfit reports whether this node is unreachable, or has no room. It then refuses to be made the arbiter, and stands
// for election after the others. It still stands, since all of them may be unfit.
func (q *Quorum) Unfit() bool { return q.gate.unfit() }

func (g *gate) unfit() bool { return g.noRoom.Load() || g.unreachable.Load() }
