package mastership

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/host/takeover"
)

// onPromoted is called by the executor when this host has become the master. It resets what is known of the master's
// health, checks the kernel fence, and writes the promotion's steps into the agreed history.
func (s *Supervisor) onPromoted(ctx context.Context, term uint64, steps []takeover.StepRecord) {
	s.readiness.Failures.Clear()
	s.trouble.Store(nil) // drop trouble from before a lapse of the lease, such as a network link that was down
	s.steps.Store(&steps)
	s.promotedAt.Store(int64(s.cluster.Clock()))
	took, stepList := takeover.Summary(steps)
	text := quorum.PromotionNote(s.node, took, stepList)
	if s.wasPromoted(term) {
		text = fmt.Sprintf("%s resumed its term in %v: %s", s.node, took, stepList)
	}
	if results := summarizeResults(steps); results != "" {
		text += "; " + results
	}
	s.log.Info("this host is the master", "term", term, "steps", text)
	s.apiState.Store(apiStateOf(takeover.Unproven(steps)))
	s.apiWorkedAt.Store(int64(s.cluster.Clock()))
	ctx, cancel := context.WithTimeout(ctx, s.cluster.Patience())
	defer cancel()
	var checking sync.WaitGroup // a firewall may drop the check's connection, and the history must not wait for that
	checking.Go(func() { s.checkFenceCoverage(ctx, term) })
	defer checking.Wait()
	if err := s.addHistoryNote(ctx, term, text); err != nil {
		s.log.Warn("the history lacks this promotion's times", "err", err)
	}
}

// wasPromoted reports whether the history has this host's promotion for a term. An agent that restarts takes the steps again.
func (s *Supervisor) wasPromoted(term uint64) bool {
	return slices.ContainsFunc(s.cluster.Quorum.State().History, func(c quorum.Change) bool {
		_, promoted := c.PromotedIn()
		return c.Term == term && c.Holder == s.node && promoted
	})
}

// hasSuccessor reports whether another host could take over. The takeover calls it when the control plane does not
// come up, with the cause in why. If no host could, hasSuccessor records that error as the state of the API.
func (s *Supervisor) hasSuccessor(ctx context.Context, why error) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*s.cluster.Patience())
	defer cancel()
	if s.cluster.Quorum.State().Pause.Phase == quorum.Running {
		if f, _ := s.ForecastSettled(ctx, ""); f.To != "" {
			return true
		}
	}
	if s.apiState.Swap(apiStateOf(why)) == nil {
		s.log.Warn("the control plane does not come up, and goes on since no other host could take over", "err", why)
		s.timeline.Note("lets its control plane go on, since no other host could take over: %v", why)
	}
	return false
}

// onPromotionFailed records a failed promotion in the readiness, the timeline and the agreed history. The executor
// calls it; the holder's state machine gives the term back.
func (s *Supervisor) onPromotionFailed(ctx context.Context, term uint64, err error) {
	s.readiness.Failures.Add(s.cluster.Clock(), term, err)
	s.timeline.Note("fails in its promotion for term %d: %v", term, err)
	ctx, cancel := context.WithTimeout(ctx, s.cluster.Config.LeaseTTL/3)
	defer cancel()
	if err := s.addHistoryNote(ctx, term, s.node+": "+err.Error()); err != nil {
		s.log.Warn("the history does not tell that this promotion failed", "term", term, "err", err)
	}
}

// onSettled records the clean-up steps that followed a promotion, also in the agreed history. The executor calls it.
func (s *Supervisor) onSettled(ctx context.Context, term uint64, steps []takeover.StepRecord) {
	if before := s.steps.Load(); before != nil {
		all := slices.Concat(*before, steps)
		s.steps.Store(&all)
	}
	if results := summarizeResults(steps); results != "" {
		ctx, cancel := context.WithTimeout(ctx, s.cluster.Patience())
		defer cancel()
		if err := s.addHistoryNote(ctx, term, s.node+" tidied up: "+results); err != nil {
			s.log.Warn("the history lacks what followed this promotion", "err", err)
		}
	}
	s.readLostNodes(ctx)
}

// succession returns from the agreed history how term began, and which other hosts held earlier terms.
func (s *Supervisor) succession(term uint64) takeover.Succession {
	succession := takeover.Succession{Term: term}
	seen := map[string]bool{"": true, s.node: true}
	for _, change := range s.cluster.Quorum.State().History {
		if change.Term < term && !seen[change.Holder] {
			seen[change.Holder] = true
			succession.Holders = append(succession.Holders, change.Holder)
		}
		if change.Term == term {
			succession.Planned = change.Released
			succession.Fenced = change.Fenced
			succession.Reason = change.Reason
			if change.Previous != s.node {
				succession.Previous = change.Previous
			}
		}
	}
	return succession
}

// summarizeResults joins the errors and the results that steps report into one line; "" = there are none.
func summarizeResults(steps []takeover.StepRecord) string {
	var results []string
	for _, r := range steps {
		switch {
		case r.Err != "":
			results = append(results, r.Name+": "+r.Err)
		case r.Did != "":
			results = append(results, r.Did)
		}
	}
	return strings.Join(results, "; ")
}
