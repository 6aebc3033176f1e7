package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/events/timeline"
)

// Explain tells why the master of a term became master, and what the arbiter would do if it were
// lost now. Term 0 is the newest.
func (r *Reporter) Explain(ctx context.Context, term uint64) (api.Explanation, error) {
	h, err := r.History(ctx)
	if err != nil && (term != 0 || !errors.Is(err, errNotReplayed)) { // the members' views are of use without it
		return api.Explanation{}, err
	}
	newest := r.cluster.Quorum.State().Term
	if len(h.Changes) > 0 {
		newest = max(newest, h.Changes[0].Term) // the history may come from a host that knows more
	}
	e := api.Explanation{Term: cmp.Or(term, newest)}
	for _, c := range h.Changes {
		if c.Term == e.Term {
			e.Change = &c
		}
	}
	if e.Change == nil && term != 0 {
		return e, fmt.Errorf("term %d is not in the history: it has terms %d to %d", term, oldestTerm(h), newest)
	}
	answers, failed := r.AskAll(ctx)
	v, err := r.viewFrom(answers)
	if err != nil {
		r.cluster.WarnOnce("the voters are not known", err)
	}
	in := observations{
		view:    v,
		answers: answers,
		failed:  failed,
		members: r.cluster.KnownMembers(),
		maxLag:  r.cluster.Live.Load().MaxLag,
	}
	in.addViews(&e)
	informed := func(node string) bool { return len(v.Servers) == 0 || v.Includes(node) }
	e.Timeline, e.Knew = excerpt(r.timelines(ctx), e.Term, term != 0, informed)
	return e, nil
}

func oldestTerm(h api.History) uint64 {
	if len(h.Changes) == 0 {
		return 0
	}
	return h.Changes[len(h.Changes)-1].Term
}

// addViews adds how each member sees the mastership, and the forecast of the arbiter.
func (in observations) addViews(e *api.Explanation) {
	for node, s := range in.answers {
		view := api.View{Node: node, Term: s.Term, Phase: s.Phase, Arbiter: s.Arbiter}
		if s.Lease >= 0 {
			view.LeaseRemaining = &s.Lease
		}
		if s.Standby != nil {
			view.Copy = "ready"
			if st := in.asArbiterSees(*s.Standby); !st.Ready {
				view.Copy = "not ready: " + st.Why
			}
		}
		e.Views = append(e.Views, view)
	}
	if f := in.answers[in.view.Arbiter].Forecast; f != nil {
		e.Arbiter = in.view.Arbiter
		e.Possible = f.Possible
		e.To = f.To
		e.Over = f.Over
		e.Wait = f.Wait
		e.Why = f.Why
		blockers := in.withPairReason(f.Blockers)
		if in.answers[e.Arbiter].Pair != nil {
			e.Why = blockers.Lines()
		}
		for _, blocker := range blockers {
			if blocker.Node == "" {
				e.ClusterWhy = append(e.ClusterWhy, blocker.Why)
			}
		}
		e.Notes = f.Notes
		e.Holder = f.Evidence
		if why := in.youngArbiterReasons(f); why != nil {
			e.Why = why
			e.ClusterWhy = why
		}
		if why := in.whyQuorumNeedsMaster(); why != "" && e.Possible { // the arbiter judges standbys, not the voters
			e.Possible = false
			e.Why = append(slices.Clone(e.Why), why)
			e.ClusterWhy = append(slices.Clone(e.ClusterWhy), why)
		}
	}
	for node, err := range in.failed {
		e.Failed = append(e.Failed, node+": "+err.Error())
	}
	slices.Sort(e.Failed)
	slices.SortStableFunc(e.Views, func(x, y api.View) int { return cmp.Compare(x.Node, y.Node) })
}

// Limits of an excerpt from the timeline.
const (
	before       = time.Minute // shown before a change
	after        = 2 * time.Minute
	latest       = 30 // lines of members that raft tells, if no term was chosen
	latestOthers = 10 // lines of all other members then
)

// excerpt returns the part of the timeline that belongs to a change, and when the first member knew
// of its term; zero = no member remembers. informed reports whether raft tells a member: only such a
// member can be the first to know. Unless a person has chosen the term, the excerpt has the latest
// lines.
func excerpt(all []api.Sight, term uint64, chosen bool, informed func(node string) bool) (lines []api.Sight, knew time.Time) {
	knew = firstKnown(all, term, chosen, informed)
	if !chosen {
		return latestLines(all, informed), knew
	}
	for _, s := range all {
		nearChange := !knew.IsZero() && !s.At.Before(knew.Add(-before)) && !s.At.After(knew.Add(after))
		if nearChange && s.Term+1 >= term {
			lines = append(lines, s)
		}
	}
	return lines, knew
}

// firstKnown returns when the first informed member knew of a term, or the zero time.
func firstKnown(all []api.Sight, term uint64, chosen bool, informed func(node string) bool) time.Time {
	sawEarlierTerm := false
	for _, s := range all {
		switch {
		case !informed(s.Node):
		case s.Term < term:
			sawEarlierTerm = true
		case sawEarlierTerm, chosen && s.Term == term:
			return s.At
		default:
			return time.Time{}
		}
	}
	return time.Time{}
}

// latestLines returns the end of the timeline, with separate limits for informed members and the others.
func latestLines(all []api.Sight, informed func(node string) bool) (lines []api.Sight) {
	room := map[bool]int{true: latest, false: latestOthers}
	for _, s := range slices.Backward(all) {
		if isInformed := informed(s.Node); room[isInformed] > 0 {
			room[isInformed]--
			lines = append(lines, s)
		}
	}
	slices.Reverse(lines)
	return lines
}

// timelines joins the timelines of this host and of every other member that is alive, sorted by
// time. Between members the order is as exact as a round trip is short.
func (r *Reporter) timelines(ctx context.Context) []api.Sight {
	ctx, cancel := context.WithTimeout(ctx, 1500*time.Millisecond)
	defer cancel()
	var mu sync.Mutex
	var out []api.Sight
	add := func(node string, at time.Time, reply timeline.Reply) {
		mu.Lock()
		defer mu.Unlock()
		out = append(out, timeline.SeenBy(node, at, reply)...)
	}
	own, _ := r.parts.Timeline.Lines(ctx, "", cluster.Empty{})
	add(r.node, r.cluster.Now(), own)
	r.cluster.ForEachLivePeer(func(node string) {
		var reply timeline.Reply
		asked := time.Now()
		if r.cluster.Port.PostJSON(ctx, node, PathSeen, cluster.Empty{}, &reply) == nil {
			add(node, r.cluster.Now().Add(-time.Since(asked)/2), reply)
		}
	})
	timeline.Sort(out)
	return out
}
