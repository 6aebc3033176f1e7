package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// Recoveries delivers the request to become the only voter. The agent has to restart its quorum for it.
func (h *Handler) Recoveries() <-chan quorum.Recovery { return h.recoveries }

// recoverQuorum checks whether this host can become the only voter, and starts that. A dry run only checks.
//
// If most voters are lost for good, the others cannot agree on anything, not even on going on without
// them. So a person guarantees that the lost voters are off and never come back with their present
// state. This host then becomes the only voter, with everything that was agreed on; see
// [quorum.Recover]. Any sign that a lost voter is alive refuses the request.
func (h *Handler) recoverQuorum(ctx context.Context, request api.Order, _ api.Done) (api.Done, error) {
	// Other members see this flag, so that two of them do not recover at once.
	if !request.DryRun && h.cluster.Recovering.Swap(true) {
		return api.Done{}, errors.New("this host is recovering already: `relevo status` shows how it goes")
	}
	plan := h.planRecovery(ctx)
	done := api.Done{Term: plan.Term, Plan: &plan}
	if request.DryRun {
		return done, nil
	}
	recovery, err := h.recoveryFor(request, plan)
	if err != nil {
		h.cluster.Recovering.Store(false)
		return api.Done{}, err
	}
	done.Text = fmt.Sprintf("%s becomes the only voter, without %s; its agent restarts for that", h.node, strings.Join(recovery.Lost, ", "))
	h.recoveries <- recovery
	return done, nil
}

// recoveryFor returns the recovery, if the plan allows it and the person has named every lost host.
func (h *Handler) recoveryFor(request api.Order, plan api.Plan) (recovery quorum.Recovery, err error) {
	if !plan.Possible {
		return recovery, fmt.Errorf("nothing was changed: %s; `relevo recover --dry-run` lists every check", strings.Join(plan.Wrong(), "; "))
	}
	named := strings.Split(request.To, ",")
	slices.Sort(named)
	if !slices.Equal(named, plan.Lost) {
		return recovery, fmt.Errorf("nothing was changed: the missing voters are %s, but the order names %s",
			strings.Join(plan.Lost, ","), cmp.Or(request.To, "none"))
	}
	recovery = quorum.Recovery{
		Lost: plan.Lost,
		By:   request.By,
		Why:  cmp.Or(request.Why, "lost for good: "+strings.Join(plan.Lost, ", ")),
		At:   h.cluster.Now().UTC().Round(0),
	}
	if plan.To == h.node {
		recovery.Machine = h.cluster.Machine
		recovery.TTL = h.cluster.Config.LeaseTTL
	}
	return recovery, nil
}
