package volumelease

import (
	"context"
	"errors"
	"maps"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
)

// freezeLoop keeps the pods' processes in line with their leases, until ctx ends. The kernel may be slow to change a
// cgroup, so this loop has its own goroutine, and cannot delay the renewals.
func (h *Holder) freezeLoop(ctx context.Context) {
	for ctx.Err() == nil {
		h.mu.Lock()
		names := slices.Sorted(maps.Keys(h.leases))
		h.mu.Unlock()
		for _, name := range names {
			_ = h.syncProcesses(ctx, name) // It keeps its error for checkFenced.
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

// syncProcesses puts the processes of a volume's pods into the state that the lease asks for:
//   - valid: they run;
//   - expired: they are frozen, until the lease is renewed;
//   - Moved: they are killed. A thawed pod could be heard, since a new sandbox has an address that the fence lacks.
//
// It relies on no earlier call, because a copy's pause or a person may have changed the kernel's state. It deletes a
// Moved lease once the kubelet has removed the pods.
func (h *Holder) syncProcesses(ctx context.Context, name string) error {
	select {
	case h.freezing <- struct{}{}:
		defer func() { <-h.freezing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	held := h.leases[name]
	if held == nil { // It was deleted after the caller listed the names.
		return nil
	}
	var err error
	switch {
	case held.Moved && !offKill:
	case held.Deadline <= h.config.Clock() && !held.Moved:
		err = h.freeze(name, held)
	default:
		err = h.thaw(name, held)
	}
	if !offKill {
		err = errors.Join(err, h.killReplaced(name, held))
	}
	if err != nil && held.podsErr == nil {
		h.config.Log.Error("cannot control the pods of a volume", "volume", api.AppSubject(name), "err", err)
	}
	held.podsErr = err
	return err
}

// unlocked runs a call to the kernel without h.mu, which the caller holds.
func (h *Holder) unlocked(call func()) {
	h.mu.Unlock()
	defer h.mu.Lock()
	call()
}

// freeze freezes the listed pods, and all others that use the data.
func (h *Holder) freeze(name string, held *heldLease) (err error) {
	if !held.Frozen {
		h.config.Log.Warn("the lease of a volume has ended: its pods are silenced and frozen", "volume", api.AppSubject(name))
	}
	held.Frozen = true
	var unlisted []string
	if now := h.config.Clock(); now >= held.nextSearch { // It reads the mounts of all pods.
		held.nextSearch = now + h.config.Timings.RenewInterval()
		h.unlocked(func() { unlisted = h.config.Processes.Using(name) })
	}
	pods := without(union(held.Suspended, held.Pods.UIDs(), unlisted), held.Replaced)
	held.Suspended = pods
	_ = h.saveLeases() // so that the next agent thaws them; the next round reports a failure
	h.unlocked(func() { err = h.config.Processes.Freeze(name, pods) })
	return err
}

// thaw lets the pods of a valid lease run.
func (h *Holder) thaw(name string, held *heldLease) (err error) {
	pods := union(held.Suspended, held.Pods.UIDs())
	h.unlocked(func() { err = h.config.Processes.Thaw(name, pods) })
	if err == nil && held.Frozen {
		h.config.Log.Info("the pods of a volume are thawed", "volume", api.AppSubject(name))
		held.Frozen = false
		held.Suspended = nil
		h.applyChanges()
	}
	return err
}

// killReplaced kills the pods from before a move, and forgets those that are gone.
func (h *Holder) killReplaced(name string, held *heldLease) (err error) {
	pods := held.Replaced
	moved := held.Moved
	if moved {
		pods = union(pods, held.Suspended, held.Pods.UIDs())
	} else if len(pods) == 0 {
		return nil
	}
	var left []string
	h.unlocked(func() { left, err = h.config.Processes.Kill(pods) })
	if err != nil {
		return err
	}
	held.Replaced = without(held.Replaced, without(pods, left))
	// Once the kubelet has removed the listed pods, it knows of the move. The others only had a hostPath into the data.
	listed := union(held.Pods.UIDs(), held.Replaced)
	if moved && held.Moved && len(listed) > 0 && len(left) > 0 && slices.Equal(without(left, listed), left) {
		h.unlocked(func() { err = h.config.Processes.Thaw(name, left) })
		if err != nil {
			return err
		}
		left = nil
	}
	if moved && held.Moved && len(left) == 0 {
		delete(h.leases, name)
		h.applyChanges()
	}
	return nil
}

// union returns the names that any of the lists has, sorted.
func union(lists ...[]string) []string {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return slices.Compact(all)
}

// without returns a copy of a list that lacks some names.
func without(list, unwanted []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(name string) bool { return slices.Contains(unwanted, name) })
}

// frozenVolumes returns the volumes whose pods are frozen for lack of a lease.
func (h *Holder) frozenVolumes() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(h.leases)), func(name string) bool {
		return !h.leases[name].Frozen || h.leases[name].givenUp() || h.config.Clock() < h.leases[name].Deadline
	})
}
