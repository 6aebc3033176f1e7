package ops

import (
	"cmp"
	"context"
	"fmt"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// pause turns automatic failover off.
func (h *Handler) pause(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	d.Text = "automatic failover is paused; the master keeps running, even without a quorum; `relevo resume` turns failover on again"
	return d, h.cluster.Quorum.Apply(ctx, quorum.SetPause(true, false, o.By, o.Why))
}

// resume turns it on again.
func (h *Handler) resume(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	d.Text = "automatic failover is on again"
	if !o.Force {
		d.Text += " as soon as " + cmp.Or(h.cluster.Quorum.State().Holder, "the master") + " has confirmed it"
	}
	return d, h.cluster.Quorum.Apply(ctx, quorum.SetPause(false, o.Force, o.By, o.Why))
}

// acknowledge lets the failovers so far not count against max_failovers.
func (h *Handler) acknowledge(ctx context.Context, _ api.Order, d api.Done) (api.Done, error) {
	d.Text = fmt.Sprintf("the failovers up to term %d no longer count", d.Term)
	return d, h.cluster.Quorum.Apply(ctx, quorum.Acknowledge(d.Term))
}
