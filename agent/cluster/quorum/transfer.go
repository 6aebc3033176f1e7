package quorum

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// transferCooldown is the time for which a voter that failed to take over as the arbiter is not asked again.
//
// raft 1.8.0 gets stuck if a second transfer is requested while the first still waits in the queue of an unreachable
// follower (leadershipTransfer, the send to triggerDeferErrorCh). If the leadership ends then, raft refuses every entry
// of its next leadership as "leadership transfer in progress". raft reads that queue after each call to the follower,
// and waits up to ten seconds between two failed calls. A call to an absent follower blocks (see heartbeats.go), so an
// absent follower is not asked at all.
const transferCooldown = time.Minute

// errStuck ends an agent whose raft got stuck in that way despite the cooldown.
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
		return fmt.Errorf("%s: it cannot be reached, or did not take over when it was asked within the last %v", what, q.times.transferCooldown)
	}
	s := q.voterEntry(node)
	return q.wait(ctx, what, &transferFuture{q.raft.LeadershipTransferToServer(s.ID, s.Address), q, node}, func() {})
}

// GiveVoteTo makes node the only voter in the place of this node. If it is interrupted, both nodes vote until [Plan]
// takes one vote away.
func (q *Quorum) GiveVoteTo(ctx context.Context, node string) error {
	if q.transport.heartbeats.isAway(raft.ServerID(node)) { // with an absent second voter, nothing could be committed
		return fmt.Errorf("giving the vote to %s: it cannot be reached", node)
	}
	if err := q.AddVoter(ctx, node); err != nil {
		return err
	}
	return q.Demote(ctx, q.cfg.Node)
}

// hurryElection makes a voter stand for election at once, after this node has given up its vote as the leader. Otherwise
// the voters would notice only after a timeout that there is no leader, and that time would come out of the lease.
func (q *Quorum) hurryElection() {
	servers, _ := q.Servers() // none, if raft has stopped
	i := slices.IndexFunc(servers, func(s Server) bool { return s.Voter })
	if i < 0 {
		return
	}
	s := q.voterEntry(servers[i].Node)
	if err := q.transport.TimeoutNow(s.ID, s.Address, q.timeoutNowRequest(), &raft.TimeoutNowResponse{}); err != nil {
		q.log.Info("the voters elect an arbiter a moment later", "node", s.ID, "err", err)
	}
}

func (q *Quorum) timeoutNowRequest() *raft.TimeoutNowRequest {
	self := []byte(q.cfg.Node)
	return &raft.TimeoutNowRequest{ProtocolVersion: raft.ProtocolVersionMax, ID: self, Addr: self}
}

// MayTransferTo reports whether node can be asked to become the arbiter: it answers heartbeats, and no transfer to it
// has failed within transferCooldown.
func (q *Quorum) MayTransferTo(node string) bool {
	if q.times.transferCooldown == 0 {
		return true
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	failedAt, hasFailed := q.failedTransfers[node]
	return !q.transport.heartbeats.isAway(raft.ServerID(node)) && (!hasFailed || time.Since(failedAt) >= q.times.transferCooldown)
}

// transferFuture wraps the future of a leadership transfer. It records a failure for [Quorum.MayTransferTo], even if
// the caller of TransferTo has stopped waiting.
type transferFuture struct {
	raft.Future
	q    *Quorum
	node string
}

// Error waits for the end of the transfer and returns its error. It records a failure, so that the node is not asked
// again soon.
func (t *transferFuture) Error() error {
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

// handOverLeadership makes another voter the arbiter when this agent stops, so that the others need not wait
// for a timeout.
func (q *Quorum) handOverLeadership() {
	servers, err := q.Servers()
	if err != nil || q.raft.State() != raft.Leader {
		return
	}
	for _, s := range servers {
		if s.Voter && s.Node != q.cfg.Node {
			ctx, cancel := context.WithTimeout(context.Background(), q.times.detection)
			defer cancel()
			if err := q.wait(ctx, "handing on the arbiter's duty", q.raft.LeadershipTransfer(), func() {}); err != nil {
				q.log.Debug("stopping as arbiter without a successor", "err", err)
			}
			return
		}
	}
}

// errUnfit answers an arbiter that wants to hand its role to a node that is [Quorum.Unfit].
var errUnfit = errors.New("its disk is full, or the other hosts cannot connect to it")

// SetUnreachable sets whether the other hosts fail to connect to this node; see [Quorum.Unfit].
func (q *Quorum) SetUnreachable(unreachable bool) { q.restrictions.unreachable.Store(unreachable) }

// Unfit reports whether this node would be a poor arbiter, because it is unreachable or its disk is full. It then
// refuses a transfer of the role, and stands for election later than the others. It does still stand, because all
// voters may be unfit.
func (q *Quorum) Unfit() bool { return q.restrictions.unfit() }

func (r *restrictions) unfit() bool { return r.noRoom.Load() || r.unreachable.Load() }
