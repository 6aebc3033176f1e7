package quorum

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Confirm proves that no other node became the arbiter before Confirm was called. Only after that
// may the arbiter acknowledge a renewal of the lease (S2).
//
// It asks every other voter, in parallel, for its raft term. ask makes a call over the network that
// returns the other's RaftTerm; it must not send the request before Confirm calls it. Confirm
// returns nil as soon as a majority of the voters, this node included if it votes, has answered
// with exactly the raft term in which this node leads, and it still leads in that term.
//
// Why that is enough: another arbiter needs the votes of a majority in a higher
// raft term. Two majorities share a voter (raft changes one server at a time,
// so this holds across a change). That voter answered with our term; raft stores
// a higher term before it votes in it, and terms only grow (see
// transport.SetHeartbeatHandler), so it voted after its answer, which is after
// Confirm was called, which is after the holder sent the renewal. The holder
// counts its lease from that sending. The new arbiter waits a whole TTL from its
// own election (S3). So the holder's lease is over before the next term begins.
//
// Why not raft.VerifyLeader (read in raft 1.8.0, shown in confirm_test.go): it
// takes the next answer to *any* AppendEntries request for a confirmation, even
// to one that was sent before the call: the answer may have lain in a socket
// buffer while this process, or this network, stood still. And it counts the
// answers of non-voters towards a majority of voters.
func (q *Quorum) Confirm(ctx context.Context, ask func(ctx context.Context, node string) (raftTerm uint64, err error)) error {
	term := q.raft.CurrentTerm()
	if !q.leads(term) {
		return q.notLeader()
	}
	servers, err := q.Servers()
	if err != nil {
		return err
	}
	voters, have := 0, 0
	var others []string
	for _, s := range servers {
		switch {
		case !s.Voter:
		case s.Node == q.cfg.Node:
			voters, have = voters+1, have+1
		default:
			voters++
			others = append(others, s.Node)
		}
	}
	need := voters/2 + 1
	type answer struct {
		node string
		term uint64
		err  error
	}
	answers := make(chan answer, len(others)) // buffered: nobody reads the late ones
	if have < need {
		// With a deadline, a call that is called off keeps its connection to a slow voter.
		limited, release := context.WithTimeout(context.WithoutCancel(ctx), q.times.rpc+q.times.detect)
		asking, cancel := context.WithCancelCause(limited)
		callOff := func(cause error) {
			cancel(cause)
			release()
		}
		var calls sync.WaitGroup
		defer func() {
			if have < need {
				callOff(context.Cause(ctx))
				return
			}
			// The slower voters get a moment to answer, though nobody waits for them: ask may learn from them.
			late := time.AfterFunc(q.times.heartbeat, func() { callOff(nil) })
			q.spawn(func() { calls.Wait(); late.Stop(); callOff(nil) })
		}()
		for _, node := range others {
			calls.Add(1)
			started := q.spawn(func() {
				defer calls.Done()
				t, err := ask(asking, node)
				answers <- answer{node, t, err}
			})
			if !started {
				return ErrClosed
			}
		}
	}
	var problems []error
	for waiting := len(others); have < need; {
		if have+waiting < need {
			return fmt.Errorf("%d of %d voters confirmed that %s leads in raft term %d, %d are needed: %w",
				have, voters, q.cfg.Node, term, need, errors.Join(problems...))
		}
		select {
		case a := <-answers:
			waiting--
			switch {
			case a.err != nil:
				problems = append(problems, fmt.Errorf("asking %s: %w", a.node, a.err))
			case a.term == term:
				have++
			default:
				problems = append(problems, fmt.Errorf("%s is in raft term %d", a.node, a.term))
				if a.term > term {
					// Another node stood for election. raft notices that only when it next
					// compares logs: make it do so.
					q.announceCommit()
				}
			}
		case <-ctx.Done():
			return fmt.Errorf("%d of %d voters confirmed that %s leads in raft term %d, %d are needed: %w",
				have, voters, q.cfg.Node, term, need, errors.Join(append(problems, context.Cause(ctx))...))
		}
	}
	if !q.leads(term) {
		return q.notLeader()
	}
	return nil
}

// leads reports whether this node leads in a raft term and knows all that was agreed on before.
func (q *Quorum) leads(term uint64) bool {
	return term != 0 && !q.gate.abstains.Load() && q.ready.Load() == term && q.raft.State() == raft.Leader && q.raft.CurrentTerm() == term
}
