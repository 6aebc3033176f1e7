package ops

import (
	"cmp"
	"context"
	"fmt"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// pause turns automatic failover off.
func (h *Handler) pause(ctx context.Context, request api.Order, done api.Done) (api.Done, error) {
	done.Text = "automatic failover is paused; the master keeps running, even without a quorum; `relevo resume` turns failover on again"
	return done, h.cluster.Quorum.Apply(ctx, quorum.SetPause(true, false, request.By, request.Why))
}

// resume turns automatic failover on again.
func (h *Handler) resume(ctx context.Context, request api.Order, done api.Done) (api.Done, error) {
	done.Text = "automatic failover is on again"
	if !request.Force {
		done.Text += " as soon as " + cmp.Or(h.cluster.Quorum.State().Holder, "the master") + " has confirmed it"
	}
	return done, h.cluster.Quorum.Apply(ctx, quorum.SetPause(false, request.Force, request.By, request.Why))
}

// acknowledge keeps the failovers so far from counting against max_failovers.
func (h *Handler) acknowledge(ctx context.Context, _ api.Order, done api.Done) (api.Done, error) {
	done.Text = fmt.Sprintf("the failovers up to term %d no longer count", done.Term)
	if h.cluster.Quorum.State().Ack == done.Term {
		done.Unchanged = true
		return done, nil
	}
	return done, h.cluster.Quorum.Apply(ctx, quorum.Acknowledge(done.Term))
}
