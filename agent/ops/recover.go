package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// recovery holds the order to make this host the only voter.
//
// If most voters are lost for good, the others cannot agree on anything, not even on going on without
// them. So a person guarantees that the lost voters are off and never come back with their present
// state. This host then becomes the only voter, with everything that was agreed on; see
// [quorum.Recover]. Any sign that a lost voter is alive refuses the order.
type recovery struct {
	mu      sync.Mutex
	running bool                 // other members see that, so that two of them do not recover at once
	order   chan quorum.Recovery // has room for one
}

// begin reports whether no recovery was running.
func (r *recovery) begin() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	was := r.running
	r.running = true
	return !was
}

func (r *recovery) end() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running = false
}

// Recovering reports whether this host is about to become the only voter.
func (h *Handler) Recovering() bool {
	h.recovery.mu.Lock()
	defer h.recovery.mu.Unlock()
	return h.recovery.running
}

// Recoveries delivers the order to become the only voter. The agent has to restart its quorum for it.
func (h *Handler) Recoveries() <-chan quorum.Recovery { return h.recovery.order }

// recover checks whether this host can become the only voter, and orders it. A dry run only checks.
func (h *Handler) recover(ctx context.Context, o api.Order) (api.Done, error) {
	if !o.DryRun && !h.recovery.begin() {
		return api.Done{}, errors.New("this host is recovering already: `relevo status` shows how it goes")
	}
	p := h.planRecovery(ctx)
	d := api.Done{Term: p.Term, Plan: &p}
	if o.DryRun {
		return d, nil
	}
	r, err := h.recoveryFor(o, p)
	if err != nil {
		h.recovery.end()
		return api.Done{}, err
	}
	d.Text = fmt.Sprintf("%s becomes the only voter, without %s; its agent restarts for that", h.node, strings.Join(r.Lost, ", "))
	h.recovery.order <- r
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
	r = quorum.Recovery{Lost: p.Lost, By: o.By, Why: cmp.Or(o.Why, "lost for good: "+strings.Join(p.Lost, ", ")), At: time.Now().UTC().Round(0)}
	if h.host != nil {
		r.Machine, r.TTL = h.cluster.Machine, h.cluster.Config.LeaseTTL
	}
	return r, nil
}
