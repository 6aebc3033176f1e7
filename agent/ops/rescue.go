package ops

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
)

// A recovery and a forced failover may lose writes, and a person confirms them long after reading their plan.

var errPlanChanged = errors.New("nothing was changed, since the cluster has changed after the plan was made: ask for it again")

// planner returns what a request would do now.
type planner func(ctx context.Context, request api.Order) api.Plan

// sealed gives the dry run of an action a plan with a digest, and has it refuse a request with the digest of another plan.
func sealed(action api.Action, plan planner) api.Action {
	do := func(ctx context.Context, request api.Order, done api.Done) (api.Done, error) {
		if !request.DryRun && request.Digest == "" {
			return action.Do(ctx, request, done)
		}
		now := plan(ctx, request)
		now.Digest = digestOf(now)
		switch {
		case request.DryRun:
			return api.Done{Term: now.Term, Plan: &now}, nil
		case request.Digest != now.Digest:
			return api.Done{}, errPlanChanged
		}
		return action.Do(ctx, request, done)
	}
	return api.Action{Verb: action.Verb, On: action.On, Do: do}
}

// digestOf leaves the findings' sentences out, since they have ages.
func digestOf(plan api.Plan) string {
	essence := fmt.Appendln(nil, plan.From, plan.To, plan.Term, plan.Lost, plan.Checked)
	for _, c := range plan.Checks {
		essence = fmt.Appendln(essence, c.Check, c.Result, c.Do)
	}
	return fmt.Sprintf("%.8x", sha256.Sum256(essence))
}

// planRecoveryWithWait adds to the plan of a recovery how long it has to wait for [MinAbsence].
func (h *Handler) planRecoveryWithWait(ctx context.Context, _ api.Order) api.Plan {
	plan := h.planRecovery(ctx)
	if plan.Possible {
		return plan
	}
	if len(plan.Lost) == 0 { // The status knows of a loss before gossip does, and only then the time begins to count.
		if s, _ := h.status.Status(ctx); s.Rescue != nil && s.Rescue.Verb == api.VerbRecover && s.Rescue.Node == h.node {
			plan.Wait = MinAbsence.Seconds()
		}
	}
	for _, node := range plan.Lost {
		since := h.cluster.StatusTimes.Since(node)
		if since.IsZero() {
			since = h.cluster.Started
		}
		plan.Wait = max(plan.Wait, math.Ceil((MinAbsence - time.Since(since)).Seconds()))
	}
	return plan
}

// planFailover tells what a forced failover would do. It runs on the arbiter, whose state machine has the last word.
func (h *Handler) planFailover(ctx context.Context, request api.Order) api.Plan {
	state := h.cluster.Quorum.State()
	plan := api.Plan{From: state.Holder, To: request.To, Term: state.Term}
	s, _ := h.status.Status(ctx) // It never fails.
	i := slices.IndexFunc(s.Standbys, func(st api.Standby) bool { return st.Node == request.To })
	isAdvised := s.Rescue != nil && s.Rescue.Node == request.To // It may be the holder, which waits for another's data.
	switch {
	case !isAdvised && s.Master != nil && s.Master.State != api.MasterUnknown:
		plan.Add(obstacle("master", s.Master.Node+" is alive, and holds the term", "`relevo status` shows how it is"))
	case s.Pause != nil:
		plan.Add(obstacle("pause", "the cluster is "+s.Pause.Phase, "`sudo relevo resume` first, with --force if the master is certainly off"))
	case !isAdvised && i < 0:
		plan.Add(obstacle("standby", fmt.Sprintf("%.64q is no standby that answers", request.To), "`relevo status` lists them"))
	default:
		if i >= 0 && s.Standbys[i].Revision != nil {
			plan.Checked = int64(*s.Standbys[i].Revision)
		}
		plan.Add(dataWarning("the writes that "+request.To+" lacks are lost", "continue only if the host that has them cannot be repaired"))
		plan.Possible = true
	}
	return plan
}
