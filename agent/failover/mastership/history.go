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

// noteRetryPause is the pause before a note is sent again. By then this host has learnt whether the last try was committed.
const noteRetryPause = 250 * time.Millisecond

// addHistoryNote has the arbiter attach text to a term in the agreed history. It retries during an election, because a
// new master that is also the arbiter hands that role over at about the time it records its promotion.
func (s *Supervisor) addHistoryNote(ctx context.Context, term uint64, text string) error {
	hasNote := func(c quorum.Change) bool {
		return c.Term == term && slices.Contains(c.Notes, quorum.Note(term, text).Text)
	}
	deadline := s.cluster.Clock() + cluster.ArbiterTimeout
	for {
		_, err := cluster.CallArbiter(ctx, s.cluster.Arbiter, PathNote, noteRequest{term, text}, s.handleHistoryNote)
		if err == nil || s.cluster.Clock() >= deadline || !wait.For(ctx, noteRetryPause) {
			return err
		}
		if slices.ContainsFunc(s.cluster.Quorum.State().History, hasNote) {
			return nil
		}
	}
}

// NoteTwoMasters records in the history that this host went on as the master when a term had begun.
func (s *Supervisor) NoteTwoMasters(ctx context.Context, term uint64) error {
	return s.addHistoryNote(ctx, term, lease.TwoMastersNote(s.cluster.Config.Node))
}

// handleHistoryNote commits a note to the history, on the arbiter. Only the holder of the term may send one, except that
// a host may tell of itself that it was a second master.
func (s *Supervisor) handleHistoryNote(ctx context.Context, from string, in noteRequest) (cluster.Empty, error) {
	if state := s.cluster.Quorum.State(); (state.Holder != from || state.Term != in.Term) && in.Text != lease.TwoMastersNote(from) {
		return cluster.Empty{}, fmt.Errorf("%s does not hold term %d", from, in.Term)
	}
	return cluster.Empty{}, s.cluster.Quorum.Apply(ctx, quorum.Note(in.Term, in.Text))
}

// auditTerm writes a new term into the audit log of the arbiter. before is the newest term that this
// host knew until now.
func (s *Supervisor) auditTerm(fact lease.Fact, before uint64) {
	if fact.Term == before || fact.Released || !s.cluster.Quorum.IsLeader() {
		return
	}
	record := audit.Record{Action: "new term", Target: fact.Holder, Outcome: api.Carried}
	for _, change := range s.cluster.Quorum.State().History {
		if change.Term == fact.Term {
			record.By = change.By
			record.Why = change.Reason
		}
	}
	s.audit.Note(record)
}

// Changes returns how often the master has changed since the agent started: automatically, and on request.
func (s *Supervisor) Changes() (automatic, requested int) { return s.changes.counts() }

// changeCount counts the changes of the master that this agent learns of after its start. On a new host, those
// from before it joined do not count. It keeps running totals, because the history drops old changes and a
// counter must never decrease.
type changeCount struct {
	mu                   sync.Mutex
	newestTerm           uint64 // term that was counted last; 0 = no term is known yet
	automatic, requested int
}

// count adds the changes in the history of state that are not counted yet.
func (c *changeCount) count(state quorum.State) {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := c.newestTerm == 0
	for _, change := range state.History {
		if change.Term <= c.newestTerm {
			continue
		}
		c.newestTerm = change.Term
		switch {
		case first || change.Previous == "" || change.Previous == change.Holder: // before joining, or the same host
		case change.Automatic:
			c.automatic++
		default:
			c.requested++
		}
	}
}

func (c *changeCount) counts() (automatic, requested int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.automatic, c.requested
}
