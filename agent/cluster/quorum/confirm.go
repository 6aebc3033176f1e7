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

// termQuery asks node over the network for its raft term. The request must be sent after the call has begun: an answer
// to an earlier request proves nothing.
type termQuery = func(ctx context.Context, node string) (raftTerm uint64, err error)

// Confirm proves that no other node became the arbiter before Confirm was called. Only after that
// may the arbiter acknowledge a renewal of the lease (rule S2 in package lease).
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
	if !q.leadsIn(term) {
		return q.notLeader()
	}
	servers, err := q.Servers()
	if err != nil {
		return err
	}
	voters := 0
	ownVotes := 0
	var others []string
	for _, s := range servers {
		switch {
		case !s.Voter:
		case s.Node == q.cfg.Node:
			voters++
			ownVotes++
		default:
			voters++
			others = append(others, s.Node)
		}
	}
	if majority := voters/2 + 1; ownVotes < majority {
		if confirmed, err := q.pollVoters(ctx, term, others, majority-ownVotes, ask); errors.Is(err, ErrClosed) {
			return ErrClosed
		} else if ownVotes+confirmed < majority {
			return fmt.Errorf("%d of %d voters confirmed that %s leads in raft term %d, %d are needed: %w",
				ownVotes+confirmed, voters, q.cfg.Node, term, majority, err)
		}
	}
	if !q.leadsIn(term) {
		return q.notLeader()
	}
	return nil
}

// pollVoters asks voters for their raft terms until needed of them have answered with term. It returns how many have.
// If these are too few, the error tells why the others have not. It may begin with only as many voters as it needs, and
// then asks the rest as soon as one fails or is late.
func (q *Quorum) pollVoters(ctx context.Context, term uint64, voters []string, needed int, ask termQuery) (confirmed int, err error) {
	type answer struct {
		node string
		term uint64
		err  error
	}
	answers := make(chan answer, len(voters)) // buffered: nobody reads the late ones
	// The calls get a deadline, because a cancelled call keeps its connection to a slow voter only if it has one.
	deadlineCtx, cancelDeadline := context.WithTimeout(context.WithoutCancel(ctx), q.times.rpc+q.times.detection)
	callCtx, cancel := context.WithCancelCause(deadlineCtx)
	cancelCalls := func(cause error) {
		cancel(cause)
		cancelDeadline()
	}
	var calls sync.WaitGroup
	asked := 0
	answered := 0
	defer func() {
		if confirmed < needed || answered == asked {
			cancelCalls(context.Cause(ctx))
			return
		}
		// The slower voters get a moment to answer, although nobody waits for them: ask may use more of their answers
		// than the term.
		grace := time.AfterFunc(q.times.heartbeat, func() { cancelCalls(nil) })
		q.spawn(func() { calls.Wait(); grace.Stop(); cancelCalls(nil) })
	}()
	toAsk := q.promptness.chooseFirst(voters, needed, q.times)
	askAllTimer := time.NewTimer(q.times.prompt)
	defer askAllTimer.Stop()
	var problems []error
	for confirmed < needed {
		if confirmed+len(voters)-answered < needed {
			return confirmed, errors.Join(problems...)
		}
		for ; asked < toAsk; asked++ {
			node := voters[asked]
			calls.Add(1)
			started := q.spawn(func() {
				defer calls.Done()
				sent := time.Now()
				voterTerm, err := ask(callCtx, node)
				if err == nil && voterTerm == term && time.Since(sent) < q.times.prompt {
					q.promptness.note(node)
				}
				answers <- answer{node, voterTerm, err}
			})
			if !started {
				calls.Done()
				return confirmed, ErrClosed
			}
		}
		select {
		case reply := <-answers:
			answered++
			switch {
			case reply.err != nil:
				problems = append(problems, fmt.Errorf("asking %s: %w", reply.node, reply.err))
			case reply.term == term:
				confirmed++
				continue
			default:
				problems = append(problems, fmt.Errorf("%s is in raft term %d", reply.node, reply.term))
				if reply.term > term {
					// Another node stood for election. raft notices that only when it next
					// compares logs: make it do so.
					q.announceCommit()
				}
			}
		case <-askAllTimer.C:
		case <-ctx.Done():
			return confirmed, errors.Join(append(problems, context.Cause(ctx))...)
		}
		toAsk = len(voters) // a voter has failed or is late, so the rest are asked too
	}
	return confirmed, nil
}

// promptness remembers when each voter last confirmed this node without delay. It decides only who is asked first.
type promptness struct {
	mu          sync.Mutex
	confirmedAt map[string]time.Time
}

// note records that node has just confirmed without delay.
func (p *promptness) note(node string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.confirmedAt == nil {
		p.confirmedAt = map[string]time.Time{}
	}
	p.confirmedAt[node] = time.Now()
}

// chooseFirst returns how many of the voters [Quorum.Confirm] asks at once. If all have recently answered without
// delay, it returns needed, and sorts voters in place so that the one that has gone unasked longest comes first.
// Otherwise it returns their full number, so that a renewal after a silence, such as the first of a new holder, does
// not wait for a voter that is gone.
func (p *promptness) chooseFirst(voters []string, needed int, times timings) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.confirmedAt, func(_ string, at time.Time) bool { return time.Since(at) >= times.promptFor })
	if slices.ContainsFunc(voters, func(node string) bool { return p.confirmedAt[node].IsZero() }) {
		return len(voters)
	}
	slices.SortStableFunc(voters, func(a, b string) int { return p.confirmedAt[a].Compare(p.confirmedAt[b]) })
	return min(needed, len(voters))
}

// leadsIn reports whether this node is the leader in the given raft term, has applied all that was committed before its
// election, and has a working disk.
func (q *Quorum) leadsIn(term uint64) bool {
	return term != 0 && !q.restrictions.diskFailed.Load() && q.readyTerm.Load() == term && q.raft.State() == raft.Leader && q.raft.CurrentTerm() == term
}
