package mastership

import (
	"context"
	"slices"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/legacy"
)

// promoted notes that this host has become the master. The executor calls it.
func (s *Supervisor) promoted(ctx context.Context, term uint64, steps []takeover.StepRecord) {
	s.readiness.Failures.Clear()
	s.trouble.Store(nil) // from before a lease that lapsed, such as a missing link
	s.steps.Store(&steps)
	s.promotedAt.Store(int64(s.cluster.Clock()))
	text := s.node + " " + takeover.Summary(steps)
	if s.wasPromoted(term) {
		text = strings.Replace(text, takeover.PromotedIn, "resumed its term in ", 1)
	}
	if results := resultsOf(steps); results != "" {
		text += "; " + results
	}
	s.log.Info("this host is the master", "term", term, "steps", text)
	s.apiState.Store(apiStateOf(takeover.Unproven(steps)))
	s.workedAt.Store(int64(s.cluster.Clock()))
	ctx, cancel := context.WithTimeout(ctx, s.cluster.Patience())
	defer cancel()
	var checking sync.WaitGroup // a firewall may drop the check's connection, and the note must not wait for that
	checking.Go(func() { s.checkCoverage(ctx, term) })
	defer checking.Wait()
	if err := s.addNote(ctx, term, text); err != nil {
		s.log.Warn("the history lacks this promotion's times", "err", err)
	}
}

// wasPromoted reports whether the history has this host's promotion for a term. An agent that restarts takes the steps again.
func (s *Supervisor) wasPromoted(term uint64) bool {
	return slices.ContainsFunc(s.cluster.Quorum.State().History, func(c quorum.Change) bool {
		_, promoted := legacy.PromotedIn(c.Notes, s.node)
		return c.Term == term && promoted
	})
}

// hasSuccessor reports whether another host could take over from this one, whose control plane does not come up.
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

// promotionFailed notes why. The executor calls it; the holder's machine gives the term back.
func (s *Supervisor) promotionFailed(ctx context.Context, term uint64, err error) {
	s.readiness.Failures.Add(s.cluster.Clock(), term, err)
	s.timeline.Note("fails in its promotion for term %d: %v", term, err)
	ctx, cancel := context.WithTimeout(ctx, s.cluster.Config.LeaseTTL/3)
	defer cancel()
	if err := s.addNote(ctx, term, s.node+": "+err.Error()); err != nil {
		s.log.Warn("the history does not tell that this promotion failed", "term", term, "err", err)
	}
}

// settled notes what the steps after a promotion did. The executor calls it.
func (s *Supervisor) settled(ctx context.Context, term uint64, steps []takeover.StepRecord) {
	if before := s.steps.Load(); before != nil {
		all := slices.Concat(*before, steps)
		s.steps.Store(&all)
	}
	if results := resultsOf(steps); results != "" {
		ctx, cancel := context.WithTimeout(ctx, s.cluster.Patience())
		defer cancel()
		if err := s.addNote(ctx, term, s.node+" tidied up: "+results); err != nil {
			s.log.Warn("the history lacks what followed this promotion", "err", err)
		}
	}
	s.readLostNodes(ctx)
}

// succession returns what the voters agreed on about a term.
func (s *Supervisor) succession(term uint64) takeover.Succession {
	out := takeover.Succession{Term: term}
	seen := map[string]bool{"": true, s.node: true}
	for _, c := range s.cluster.Quorum.State().History {
		if c.Term < term && !seen[c.Holder] {
			seen[c.Holder] = true
			out.Holders = append(out.Holders, c.Holder)
		}
		if c.Term == term {
			out.Planned, out.Fenced, out.Reason = c.Released, c.Fenced, c.Reason
			if c.Previous != s.node {
				out.Previous = c.Previous
			}
		}
	}
	return out
}

// resultsOf returns what steps report beyond their names, and what failed.
func resultsOf(steps []takeover.StepRecord) string {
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
