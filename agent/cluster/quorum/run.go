package quorum

import (
	"context"
	"errors"
	"reflect"
	"time"

	"github.com/hashicorp/raft"
)

// Run supervises this node's raft server until ctx ends. Then it hands the arbiter's role to another voter, if this
// node has it, and stops everything. It returns nil after ctx has ended, or the reason why this node cannot go on, such
// as ErrNewer.
func (q *Quorum) Run(ctx context.Context) error {
	err := q.watch(ctx)
	if err == nil {
		q.handOverLeadership()
	}
	return errors.Join(err, q.Close())
}

// Close stops everything and returns when all goroutines have ended. Run calls it, too; further
// calls return the same error.
func (q *Quorum) Close() error {
	q.closeOnce.Do(func() {
		q.mu.Lock()
		q.closed = true
		q.mu.Unlock()
		close(q.closing)
		// The transport goes first: that ends the calls that raft's goroutines wait for.
		err := q.transport.Close()
		shutdownErr := q.raft.Shutdown().Error()
		q.running.Wait()
		q.closeErr = errors.Join(err, shutdownErr, q.store.Close())
	})
	return q.closeErr
}

// awaitFuture waits for a future, or until Close. When raft 1.8.0 shuts down, it never answers for an entry that is
// committed but not yet applied, so Close would hang. Its futures have a field that ends the wait, which only
// reflection can set.
func (q *Quorum) awaitFuture(f raft.Future) error {
	if field := reflect.Indirect(reflect.ValueOf(f)).FieldByName("ShutdownCh"); field.CanSet() {
		field.Set(reflect.ValueOf(q.closing))
	}
	return f.Error()
}

// watch follows raft's role and leader until ctx ends or this node cannot go on. It applies the timings of each role,
// makes a new leader ready, signals changes, lets a node that had lost its stored vote get a new one, and detects a
// dead leader in time.
func (q *Quorum) watch(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	role := raft.Shutdown // no role yet
	leader := ""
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
			q.log.Error("quorum stopped", "err", q.fsm.haltErr)
			return q.fsm.haltErr
		case <-q.events:
		case <-timer.C:
		}
		// A leadership can end and begin again between two checks. Only the term shows that.
		term := q.raft.CurrentTerm()
		newRole := q.raft.State()
		reelected := newRole == raft.Leader && term != roleTerm
		if newRole != role || reelected {
			isFirstRole := role == raft.Shutdown
			role = newRole
			roleTerm = term
			q.applyRole(role)
			if isFirstRole {
				q.electIfAlone()
			}
			q.notify()
		}
		if newLeader := q.Leader(); newLeader != leader {
			q.log.Info("arbiter changed", "arbiter", orNobody(newLeader), "before", orNobody(leader), "raft_term", q.raft.CurrentTerm())
			leader = newLeader
			q.noteArbiter(leader)
			q.notify()
		}
		q.endSuspension()
		timer.Reset(q.checkLeader(role, leader))
	}
}

// applyRole sets raft's timings for a new role and, on a leader, starts becomeReady.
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

// becomeReady commits a barrier, and then marks this node as ready to act as the arbiter in the current raft term. Once
// the barrier is applied, so is everything that was committed before the election.
func (q *Quorum) becomeReady() {
	term := q.raft.CurrentTerm()
	for begin := time.Now(); ; {
		err := q.awaitFuture(q.raft.Barrier(0))
		if err == nil {
			break
		}
		if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			return // this node lost the leadership again, or stops
		}
		// The transfer in progress belongs to an earlier leadership. It ends with its last call, or never; see
		// transferCooldown.
		if time.Since(begin) > 3*q.times.rpc {
			q.fail(errStuck)
			return
		}
		select {
		case <-q.closing:
			return
		case <-time.After(q.times.detection / 4):
		}
	}
	if q.raft.State() == raft.Leader && q.raft.CurrentTerm() == term {
		q.readyTerm.Store(term)
		q.notify()
	}
}

// checkLeader makes this follower stand for election if the leader has been silent for the detection time. It returns
// the time until the next check. raft's own timer runs for one to two timeouts, and starts anew if the leader was heard
// meanwhile, so raft alone would take up to three timeouts.
func (q *Quorum) checkLeader(role raft.RaftState, leader string) time.Duration {
	idle := 10 * q.times.detection
	if role != raft.Follower || leader == "" {
		return idle // an event comes when that changes; the timer is for an event that was lost
	}
	if wait := q.times.detection - time.Since(q.raft.LastContact()); wait > 0 {
		return wait + time.Millisecond
	}
	q.checkTimeoutNow()
	return q.times.detection / 4
}

// checkTimeoutNow makes raft check at once whether the leader has timed out. raft does so whenever the timeout is
// shortened, so this lengthens the timeout and sets it back.
func (q *Quorum) checkTimeoutNow() {
	normal := q.times.forRole(raft.Follower)
	longer := normal
	longer.HeartbeatTimeout += time.Millisecond
	longer.ElectionTimeout += time.Millisecond
	q.reload(longer)
	q.reload(normal)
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
		q.checkTimeoutNow()
	}
}
