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

// Recoveries delivers the order to become the only voter. The agent has to restart its quorum for it.
func (h *Handler) Recoveries() <-chan quorum.Recovery { return h.recoveries }

// recover checks whether this host can become the only voter, and orders it. A dry run only checks.
//
// If most voters are lost for good, the others cannot agree on anything, not even on going on without
// them. So a person guarantees that the lost voters are off and never come back with their present
// state. This host then becomes the only voter, with everything that was agreed on; see
// [quorum.Recover]. Any sign that a lost voter is alive refuses the order.
func (h *Handler) recover(ctx context.Context, o api.Order, _ api.Done) (api.Done, error) {
	if !o.DryRun && h.cluster.Recovering.Swap(true) { // other members see that, so that two of them do not recover at once
		return api.Done{}, errors.New("this host is recovering already: `relevo status` shows how it goes")
	}
	p := h.planRecovery(ctx)
	d := api.Done{Term: p.Term, Plan: &p}
	if o.DryRun {
		return d, nil
	}
	r, err := h.recoveryFor(o, p)
	if err != nil {
		h.cluster.Recovering.Store(false)
		return api.Done{}, err
	}
	d.Text = fmt.Sprintf("%s becomes the only voter, without %s; its agent restarts for that", h.node, strings.Join(r.Lost, ", "))
	h.recoveries <- r
	return d, nil
}

// recoveryFor returns the recovery, if the plan allows it and the person has named every lost host.
func (h *Handler) recoveryFor(o api.Order, p api.Plan) (r quorum.Recovery, err error) {
	if !p.Possible {
		return r, fmt.Errorf("nothing was changed: %s; `relevo recover --dry-run` lists every check", strings.Join(p.Wrong(), "; "))
	}
	named := strings.Split(o.To, ",")
	slices.Sort(named)
	if !slices.Equal(named, p.Lost) {
		return r, fmt.Errorf("nothing was changed: the missing voters are %s, but the order names %s", strings.Join(p.Lost, ","), cmp.Or(o.To, "none"))
	}
	r = quorum.Recovery{Lost: p.Lost, By: o.By, Why: cmp.Or(o.Why, "lost for good: "+strings.Join(p.Lost, ", ")), At: h.cluster.Now().UTC().Round(0)}
	if p.To == h.node {
		r.Machine, r.TTL = h.cluster.Machine, h.cluster.Config.LeaseTTL
	}
	return r, nil
}
