package mastership

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// PathNote is the path of the call with which a master adds a note to the history of its term.
const PathNote = "/v1/note"

type noteRequest struct {
	Term uint64 `json:"term"`
	Text string `json:"text"`
}

// notePause is the pause before a note is sent again. By then this host has learnt whether the last try was committed.
const notePause = 250 * time.Millisecond

// addNote has the arbiter add a note to the agreed history. It waits out an election: a new master that is the
// arbiter passes that duty on just when it notes its promotion.
func (s *Supervisor) addNote(ctx context.Context, term uint64, text string) error {
	noted := func(c quorum.Change) bool {
		return c.Term == term && slices.Contains(c.Notes, quorum.Note(term, text).Text)
	}
	for end := s.cluster.Clock() + cluster.ArbiterTimeout; ; {
		_, err := cluster.CallArbiter(ctx, s.cluster.Arbiter, PathNote, noteRequest{term, text}, s.handleNote)
		if err == nil || s.cluster.Clock() >= end || !wait.For(ctx, notePause) {
			return err
		}
		if slices.ContainsFunc(s.cluster.Quorum.State().History, noted) {
			return nil
		}
	}
}

// handleNote takes a note on the arbiter, from the holder of the term alone.
func (s *Supervisor) handleNote(ctx context.Context, from string, in noteRequest) (cluster.Empty, error) {
	if state := s.cluster.Quorum.State(); state.Holder != from || state.Term != in.Term {
		return cluster.Empty{}, fmt.Errorf("%s does not hold term %d", from, in.Term)
	}
	return cluster.Empty{}, s.cluster.Quorum.Apply(ctx, quorum.Note(in.Term, in.Text))
}

// auditTerm writes a new term into the audit log of the arbiter. before is the newest term that this
// host knew until now.
func (s *Supervisor) auditTerm(f lease.Fact, before uint64) {
	if f.Term == before || f.Released || !s.cluster.Quorum.IsLeader() {
		return
	}
	r := audit.Record{Action: "new term", Target: f.Holder, Outcome: api.Carried}
	for _, c := range s.cluster.Quorum.State().History {
		if c.Term == f.Term {
			r.By, r.Why = c.By, c.Reason
		}
	}
	s.audit.Note(r)
}

// Changes returns how often the master changed since the agent started, by itself and by an order.
func (s *Supervisor) Changes() (automatic, ordered int) { return s.changes.counts() }

// changeCount counts the changes of the master that are news to this agent. Changes that it knew before
// its start do not count; nor, on a new host, those before it came. The history forgets old changes, and
// a counter must not shrink.
type changeCount struct {
	mu                 sync.Mutex
	newest             uint64 // term that was counted last; 0 = no term is known yet
	automatic, ordered int
}

// count adds the changes in the history of s that are not counted yet.
func (c *changeCount) count(s quorum.State) {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := c.newest == 0
	for _, h := range s.History {
		if h.Term <= c.newest {
			continue
		}
		c.newest = h.Term
		switch {
		case first || h.Previous == "" || h.Previous == h.Holder:
		case h.Automatic:
			c.automatic++
		default:
			c.ordered++
		}
	}
}

func (c *changeCount) counts() (automatic, ordered int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.automatic, c.ordered
}
