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

// freezeLoop freezes the pods of expired leases, and thaws them after a renewal, until ctx ends. Both are done by a
// privileged process, which may wait for the disk. So this loop has its own goroutine, and cannot delay the renewals.
func (h *Holder) freezeLoop(ctx context.Context) {
	repeatAt := map[string]lease.Time{} // by volume: when freezeOrThaw may repeat its last action
	for ctx.Err() == nil {
		h.mu.Lock()
		names := slices.Sorted(maps.Keys(h.leases))
		h.mu.Unlock()
		for _, name := range names {
			h.freezeOrThaw(ctx, name, repeatAt)
		}
		h.mu.Lock()
		left := h.untilNextExpiry()
		h.mu.Unlock()
		// Sleep until a lease changes, as at the end of each round of renewals, or until the next one expires.
		if noExpiryAhead := left == 0; noExpiryAhead {
			wait.On(ctx, h.changed)
		} else {
			wait.ForOr(ctx, left, h.changed)
		}
	}
}

// freezeOrThaw freezes or thaws the processes of a volume's pods, according to the state of the lease:
//   - valid: thawed;
//   - expired: frozen, until the lease is renewed;
//   - revoked (a failover has begun) or Moved (another host has the volume): thawed, so that the pods can be ended.
//
// It deletes a Moved lease once the pods have ended. It updates repeatAt, which holds for each volume the earliest time
// to repeat a step. h.mu is released while the step runs.
func (h *Holder) freezeOrThaw(ctx context.Context, name string, repeatAt map[string]lease.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	held := h.leases[name]
	if held == nil { // It was deleted after the caller listed the names.
		return
	}
	// A kubelet cannot end a pod that cgroup v1 has frozen. Thawing does not lift the fence: the kernel still drops the
	// packets of pods whose lease has expired.
	freeze := held.Deadline <= h.config.Clock() && !held.Moved && !held.revoked
	step := steps.Thaw
	pause := h.config.Timings.Renew()
	if freeze {
		step = steps.Freeze
		pause = refreeze
	}
	// Freezing is repeated because a copy may have thawed the pods, and thawing to learn when moved pods have ended.
	repeat := (freeze || held.Moved) && h.config.Clock() >= repeatAt[name]
	if freeze == held.Frozen && !repeat {
		return
	}
	if freeze && !held.Frozen {
		h.config.Log.Warn("the lease of a volume has ended: its pods are silenced and frozen",
			"volume", api.AppSubject(name))
		// Save the mark before freezing, so that the next agent thaws the pods if this one crashes.
		held.Frozen = true
		_ = h.saveLeases() // The next round reports a failure.
	}
	args := steps.Args{Name: name, Pods: held.Pods.UIDs()}
	var running []string // the step's answer: the pods that have not ended
	h.mu.Unlock()
	err := h.config.Steps.Ask(ctx, h.config.Node, step, args, &running)
	h.mu.Lock()
	repeatAt[name] = h.config.Clock() + pause
	switch {
	case err != nil && ctx.Err() == nil:
		h.config.Log.Error("the step "+step+" has failed", "volume", api.AppSubject(name), "err", err)
	case err != nil || freeze:
		// The agent is stopping, or Frozen is set already.
	case held.Moved && len(running) == 0:
		delete(h.leases, name)
		delete(repeatAt, name)
		h.applyChanges()
	case held.Frozen:
		h.config.Log.Info("the pods of a volume are thawed", "volume", api.AppSubject(name), "silent", held.Deadline <= h.config.Clock())
		held.Frozen = false
		h.applyChanges()
	}
}

// frozenVolumes returns the volumes whose pods are frozen for lack of a lease.
func (h *Holder) frozenVolumes() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(h.leases)), func(name string) bool {
		return !h.leases[name].Frozen || h.config.Clock() < h.leases[name].Deadline
	})
}
