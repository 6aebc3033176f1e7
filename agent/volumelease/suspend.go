package volumelease

import (
	"context"
	"maps"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/util/wait"
)

// refreeze is how often frozen pods are frozen again. The end of a copy's pause may have thawed them.
const refreeze = time.Minute

// suspend freezes the pods that the kernel has silenced, and thaws them. That takes a root step, which may wait for the
// disk, so it runs beside the renewals.
func (h *Holder) suspend(ctx context.Context) {
	next := map[string]lease.Time{} // when a step may be repeated
	for ctx.Err() == nil {
		h.mu.Lock()
		names := slices.Sorted(maps.Keys(h.leases))
		h.mu.Unlock()
		for _, name := range names {
			h.suspendOne(ctx, name, next)
		}
		h.mu.Lock()
		left := h.untilLapse()
		h.mu.Unlock()
		if left == 0 {
			wait.On(ctx, h.changed)
		} else {
			wait.ForOr(ctx, left, h.changed)
		}
	}
}

func (h *Holder) suspendOne(ctx context.Context, name string, next map[string]lease.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	l := h.leases[name]
	if l == nil {
		return
	}
	// A host that hears the voters is thawed, and stays silent: a kubelet cannot end a pod that cgroup v1 has frozen.
	freeze := l.Deadline <= h.config.Clock() && !l.Moved && !l.revoked
	step, pause := steps.Thaw, h.config.Timings.Renew()
	if freeze {
		step, pause = steps.Freeze, refreeze
	}
	if changes := freeze != l.Frozen; !changes && (!freeze && !l.Moved || h.config.Clock() < next[name]) {
		return
	}
	if freeze && !l.Frozen {
		h.config.Log.Warn("the lease of a volume has ended: its pods are silenced and frozen", "volume", api.AppSubject(name))
		l.Frozen = true
		_ = h.writeNote() // The next round reports a failure.
	}
	args := steps.Args{Name: name, Pods: l.Cover.UIDs()}
	var running []string
	h.mu.Unlock()
	err := h.config.Steps.Ask(ctx, h.config.Node, step, args, &running)
	h.mu.Lock()
	next[name] = h.config.Clock() + pause
	switch {
	case err != nil && ctx.Err() == nil:
		h.config.Log.Error("the step "+step+" has failed", "volume", api.AppSubject(name), "err", err)
	case err != nil || freeze:
	case l.Moved && len(running) == 0:
		delete(h.leases, name)
		delete(next, name)
		h.settle()
	case l.Frozen:
		h.config.Log.Info("the pods of a volume are thawed", "volume", api.AppSubject(name), "silent", l.Deadline <= h.config.Clock())
		l.Frozen = false
		h.settle()
	}
}

// frozen returns the volumes whose pods are frozen for lack of a lease.
func (h *Holder) frozen() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(h.leases)), func(name string) bool { return !h.leases[name].Frozen || h.config.Clock() < h.leases[name].Deadline })
}
