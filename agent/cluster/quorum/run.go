package quorum

import (
	"context"
	"errors"
	"reflect"
	"time"

	"github.com/hashicorp/raft"
)

// Run looks after this node's part in the vote until ctx ends. Then it passes the arbiter's duty
// on, if this node has it, and stops everything. It returns nil after ctx, or the reason why this
// node cannot go on: ErrNewer, or a disk that does not keep promises any more.
func (q *Quorum) Run(ctx context.Context) error {
	err := q.watch(ctx)
	if err == nil {
		q.passOn()
	}
	return errors.Join(err, q.Close())
}

// Close stops everything and returns when all goroutines have ended. Run calls it, too; further
// calls return the same error.
func (q *Quorum) Close() error {
	q.once.Do(func() {
		q.mu.Lock()
		q.closed = true
		q.mu.Unlock()
		close(q.closing)
		// The transport goes first: that ends the calls that raft's goroutines wait for.
		err := q.trans.Close()
		down := q.raft.Shutdown().Error()
		q.running.Wait()
		q.closeErr = errors.Join(err, down, q.store.Close())
	})
	return q.closeErr
}

// result waits for a future, or until Close. raft 1.8.0 never answers an entry that is agreed on and not applied
// yet when it shuts down, so Close would hang. Its futures have a field for that, which only reflection reaches.
func (q *Quorum) result(f raft.Future) error {
	if field := reflect.Indirect(reflect.ValueOf(f)).FieldByName("ShutdownCh"); field.CanSet() {
		field.Set(reflect.ValueOf(q.closing))
	}
	return f.Error()
}

// watch follows raft: it sets what depends on the role, detects a dead leader in time, and makes a
// new leader ready.
func (q *Quorum) watch(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	role, leader := raft.Shutdown, "" // no role yet
	var roleTerm uint64
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-q.closing:
			return ErrClosed
		case err := <-q.fatal:
			q.log.Error("quorum stopped", "err", err)
			return err
		case <-q.fsm.halted:
			q.log.Error("quorum stopped", "err", q.fsm.why)
			return q.fsm.why
		case <-q.events:
		case <-timer.C:
		}
		// A leadership can end and begin again between two checks. Only the term shows that.
		term := q.raft.CurrentTerm()
		if now := q.raft.State(); now != role || now == raft.Leader && term != roleTerm {
			first := role == raft.Shutdown
			role, roleTerm = now, term
			q.applyRole(role)
			if first {
				q.electIfAlone()
			}
			q.notify()
		}
		if now := q.Leader(); now != leader {
			q.log.Info("arbiter changed", "arbiter", orNobody(now), "before", orNobody(leader), "raft_term", q.raft.CurrentTerm())
			leader = now
			q.noteArbiter(leader)
			q.notify()
		}
		q.endSuspension()
		timer.Reset(q.checkLeader(role, leader))
	}
}

// applyRole applies the settings of a role.
func (q *Quorum) applyRole(role raft.RaftState) {
	q.reload(q.times.forRole(role))
	if role == raft.Leader {
		q.spawn(q.becomeReady)
	}
}

// reload gives raft other timings.
func (q *Quorum) reload(c raft.ReloadableConfig) {
	if err := q.raft.ReloadConfig(c); err != nil {
		// This happens only if timings contradict each other; raft then keeps the old ones.
		q.log.Error("setting raft's timings failed, elections may take longer", "err", err)
	}
}

// becomeReady makes a new leader ready. When its barrier is applied, so is all that was agreed on
// before the election.
func (q *Quorum) becomeReady() {
	term := q.raft.CurrentTerm()
	for begin := time.Now(); ; {
		err := q.result(q.raft.Barrier(0))
		if err == nil {
			break
		}
		if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			return // this node lost the leadership again, or stops
		}
		// That transfer belongs to an earlier leadership: it ends with its last call, or never.
		if time.Since(begin) > 3*q.times.rpc {
			q.fail(errStuck)
			return
		}
		select {
		case <-q.closing:
			return
		case <-time.After(q.times.detect / 4):
		}
	}
	if q.raft.State() == raft.Leader && q.raft.CurrentTerm() == term {
		q.ready.Store(term)
		q.notify()
	}
}

// checkLeader checks the leader, and returns the time until the next look. If the leader has been
// silent for the detection time, it makes this follower stand for election. raft's own timer runs
// for one to two timeouts and starts anew if the leader was heard since, so that alone would take
// up to three timeouts.
func (q *Quorum) checkLeader(role raft.RaftState, leader string) time.Duration {
	idle := 10 * q.times.detect
	if role != raft.Follower || leader == "" {
		return idle // an event comes when that changes; the timer is for an event that was lost
	}
	if wait := q.times.detect - time.Since(q.raft.LastContact()); wait > 0 {
		return wait + time.Millisecond
	}
	q.compareNow()
	return q.times.detect / 4
}

// compareNow makes raft compare the leader's last sign of life with the timeout at once. raft does
// that whenever the timeout is shortened.
func (q *Quorum) compareNow() {
	c := q.times.forRole(raft.Follower)
	longer := c
	longer.HeartbeatTimeout += time.Millisecond
	longer.ElectionTimeout += time.Millisecond
	q.reload(longer)
	q.reload(c)
}

// electIfAlone makes a node that is the only voter stand for election at once: there is no leader
// to wait for.
func (q *Quorum) electIfAlone() {
	servers, err := q.Servers()
	if err != nil || q.raft.State() != raft.Follower {
		return
	}
	voters := 0
	for _, s := range servers {
		if s.Voter {
			voters++
			if s.Node != q.cfg.Node {
				return
			}
		}
	}
	if voters == 1 {
		q.compareNow()
	}
}
