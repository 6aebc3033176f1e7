package quorum

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// termQuery makes a call over the network that returns the RaftTerm of node. It must not send the request before it
// is called.
type termQuery = func(ctx context.Context, node string) (raftTerm uint64, err error)

// Confirm proves that no other node became the arbiter before Confirm was called. Only after that
// may the arbiter acknowledge a renewal of the lease (S2).
//
// It asks the other voters, in parallel, for their raft terms. While all of them answer promptly it asks only
// as many as a majority needs, in turns, and the rest as soon as one fails or is late. Confirm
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
func (q *Quorum) Confirm(ctx context.Context, ask termQuery) error {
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
	if need := voters/2 + 1; have < need {
		if got, err := q.poll(ctx, term, others, need-have, ask); errors.Is(err, ErrClosed) {
			return ErrClosed
		} else if have+got < need {
			return fmt.Errorf("%d of %d voters confirmed that %s leads in raft term %d, %d are needed: %w",
				have+got, voters, q.cfg.Node, term, need, err)
		}
	}
	if !q.leads(term) {
		return q.notLeader()
	}
	return nil
}

// poll asks voters for their raft terms until want of them have answered with term. It returns how many have, and why
// the others have not if these are too few.
func (q *Quorum) poll(ctx context.Context, term uint64, voters []string, want int, ask termQuery) (got int, err error) {
	type answer struct {
		node string
		term uint64
		err  error
	}
	answers := make(chan answer, len(voters)) // buffered: nobody reads the late ones
	// With a deadline, a call that is called off keeps its connection to a slow voter.
	limited, release := context.WithTimeout(context.WithoutCancel(ctx), q.times.rpc+q.times.detect)
	asking, cancel := context.WithCancelCause(limited)
	callOff := func(cause error) {
		cancel(cause)
		release()
	}
	var calls sync.WaitGroup
	asked, answered := 0, 0
	defer func() {
		if got < want || answered == asked {
			callOff(context.Cause(ctx))
			return
		}
		// The slower voters get a moment to answer, though nobody waits for them: ask may learn from them.
		late := time.AfterFunc(q.times.heartbeat, func() { callOff(nil) })
		q.spawn(func() { calls.Wait(); late.Stop(); callOff(nil) })
	}()
	due := q.promptness.order(voters, want, q.times)
	impatient := time.NewTimer(q.times.prompt)
	defer impatient.Stop()
	var problems []error
	for got < want {
		if got+len(voters)-answered < want {
			return got, errors.Join(problems...)
		}
		for ; asked < due; asked++ {
			node := voters[asked]
			calls.Add(1)
			started := q.spawn(func() {
				defer calls.Done()
				sent := time.Now()
				t, err := ask(asking, node)
				if err == nil && t == term && time.Since(sent) < q.times.prompt {
					q.promptness.note(node)
				}
				answers <- answer{node, t, err}
			})
			if !started {
				calls.Done()
				return got, ErrClosed
			}
		}
		select {
		case a := <-answers:
			answered++
			switch {
			case a.err != nil:
				problems = append(problems, fmt.Errorf("asking %s: %w", a.node, a.err))
			case a.term == term:
				got++
				continue
			default:
				problems = append(problems, fmt.Errorf("%s is in raft term %d", a.node, a.term))
				if a.term > term {
					// Another node stood for election. raft notices that only when it next
					// compares logs: make it do so.
					q.announceCommit()
				}
			}
		case <-impatient.C:
		case <-ctx.Done():
			return got, errors.Join(append(problems, context.Cause(ctx))...)
		}
		due = len(voters)
	}
	return got, nil
}

// promptness remembers when each voter last confirmed this node without delay. It decides only who is asked first.
type promptness struct {
	mu sync.Mutex
	at map[string]time.Time
}

func (p *promptness) note(node string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.at == nil {
		p.at = map[string]time.Time{}
	}
	p.at[node] = time.Now()
}

// order sorts voters by their turn, and returns how many to ask at once: want if all were prompt of late, else all.
// So a renewal after a silence, as that of a new holder, waits for no voter that is gone.
func (p *promptness) order(voters []string, want int, times timings) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.at, func(_ string, at time.Time) bool { return time.Since(at) >= times.promptFor })
	if slices.ContainsFunc(voters, func(node string) bool { return p.at[node].IsZero() }) {
		return len(voters)
	}
	slices.SortStableFunc(voters, func(a, b string) int { return p.at[a].Compare(p.at[b]) })
	return min(want, len(voters))
}

// leads reports whether this node leads in a raft term and knows all that was agreed on before.
func (q *Quorum) leads(term uint64) bool {
	return term != 0 && !q.gate.abstains.Load() && q.ready.Load() == term && q.raft.State() == raft.Leader && q.raft.CurrentTerm() == term
}
