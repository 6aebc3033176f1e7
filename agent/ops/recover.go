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

// recoverQuorum checks whether this host can become the only voter, and makes it that.
//
// If most voters are lost for good, the others cannot agree on anything, not even on going on without
// them. So a person guarantees that the lost voters are off and never come back with their present
// state. This host then becomes the only voter, with everything that was agreed on; see
// [quorum.Quorum.Recover]. Any sign that a lost voter is alive refuses the request.
//
// The master of a pair that waits for its standby is the only voter already. It recovers to end its bond, and to
// prevail if the standby has taken over, and returns one day.
func (h *Handler) recoverQuorum(ctx context.Context, request api.Order, _ api.Done) (api.Done, error) {
	// Other members see this flag, so that two of them do not recover at once.
	if h.cluster.Recovering.Swap(true) {
		return api.Done{}, errors.New("this host is recovering already: `relevo status` shows how it goes")
	}
	defer h.cluster.Recovering.Store(false)
	plan := h.planRecovery(ctx)
	done := api.Done{Term: plan.Term, Plan: &plan}
	recovery, err := h.recoveryFor(request, plan)
	if err != nil {
		return api.Done{}, err
	}
	lost := strings.Join(recovery.Lost, ", ")
	h.log.Warn("this host goes on as the only voter", "lost", lost, "by", recovery.By, "why", recovery.Why)
	done.Text = fmt.Sprintf("%s goes on as the only voter, without %s", h.node, lost)
	if plan.MayReturn {
		done.Text += ", which becomes a standby if it returns"
	}
	recovery.Overrules = plan.From == h.node && plan.MayReturn // it is the master of a pair
	if err := h.cluster.Quorum.Recover(ctx, recovery); err != nil {
		return api.Done{}, fmt.Errorf("%w; `relevo status` shows what is left to do", err)
	}
	h.bonder.Free()
	_ = h.cluster.Arbiter.Await(ctx) // the recovery stands, however slow the disk is with the election
	return done, nil
}

// planWithoutStandby checks whether the master of a pair may serve although its standby may have taken over.
func (h *Handler) planWithoutStandby(ctx context.Context, standby string) api.Plan {
	plan := api.Plan{
		From:      h.node,
		To:        h.node,
		Term:      h.cluster.Term.Load(),
		Lost:      []string{standby},
		MayReturn: true,
	}
	plan.Add(h.checkLostHosts(ctx, plan.Lost)...)
	retained := &api.VIP{Retained: true} // only an API at the address shows another master: this host may have it itself
	if finding, hasVIP := h.checkVIP(ctx, retained); hasVIP && finding.Result != api.FindingOK {
		plan.Add(finding)
	}
	plan.Add(dataWarning("if "+standby+" has been the master since this host last was, all that it has accepted is missing here", ""))
	plan.Possible = len(plan.Wrong()) == 0
	return plan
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
	why := "lost for good: "
	if plan.MayReturn {
		why = "stayed off, and may have newer data: "
	}
	recovery = quorum.Recovery{
		Lost:      plan.Lost,
		MayReturn: plan.MayReturn,
		By:        request.By,
		Why:       cmp.Or(request.Why, why+strings.Join(plan.Lost, ", ")),
		At:        h.cluster.Now().UTC().Round(0),
	}
	if plan.To == h.node {
		recovery.Machine = h.cluster.Machine
		recovery.TTL = h.cluster.Config.LeaseTTL
	}
	return recovery, nil
}
