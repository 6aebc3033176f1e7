package testcluster

import (
	"context"
	"errors"
	"time"

	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
)

// Fence is the kernel fence. The tests of package gate hold the real one to the same.
type Fence Host

func (f *Fence) Until(deadline lease.Time, scope host.FenceScope) error {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if f.NoFence == nil && !f.off {
		f.FenceAt, f.muted = deadline, scope.Muted
		f.Address.Spared = scope.SparesAddress
		f.FenceChanges++
		(*Host)(f).fenceMovedLocked()
		(*Host)(f).sendLocked()
	}
	return f.NoFence
}

// ErrDropped, as a host's uncovered, stands for a firewall that drops the connection of the check.
var ErrDropped = errors.New("no response")

func (f *Fence) Covers(ctx context.Context) error {
	f.Mu.Lock()
	err := f.Uncovered
	f.Mu.Unlock()
	if err == ErrDropped {
		<-ctx.Done()
	}
	return err
}

// fenceMovedLocked tells the world from when on the control plane is silent, and that it is heard again.
func (h *Host) fenceMovedLocked() {
	wasSilent := h.isSilent()
	if h.WaitAllowed || h.silentAt.Load() != 0 {
		h.silentAt.Store(int64(h.FenceAt))
	}
	if wasSilent && !h.isSilent() && h.running {
		h.World.planeStarted(h)
	}
}

func (h *Host) isSilent() bool {
	at := lease.Time(h.silentAt.Load())
	return at != 0 && h.World.Now() >= at
}

func (f *Fence) Intact() bool {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return f.FenceAt != 0
}

func (f *Fence) Lift(stopped bool) error {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if stopped {
		f.dropped = nil
	}
	f.FenceAt, f.muted = 0, false
	(*Host)(f).fenceMovedLocked()
	(*Host)(f).sendLocked()
	return nil
}

func (f *Fence) GuardAddress(period, holdResets time.Duration) error {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if f.NoFence == nil && !f.off {
		f.Address.GuardedUntil = f.World.Now() + period
		f.Address.HoldsUntil = f.World.Now() + min(period, holdResets)
	}
	return f.NoFence
}

func (f *Fence) LiftAddressGuard() error {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.Address.GuardedUntil = 0
	f.Address.HoldsUntil = 0
	return nil
}

// sendLocked takes responses that have passed the gate. They reach their clients unless the fence drops them, and
// then TCP sends them again later.
func (h *Host) sendLocked(revisions ...uint64) {
	h.dropped = append(h.dropped, revisions...)
	if h.FenceAt == 0 || !h.muted && h.World.Now() < h.FenceAt {
		h.answered, h.dropped = append(h.answered, h.dropped...), nil
	}
}

// testWatch is relevo-lease-watch.service.
type testWatch Host

func (x *testWatch) Start(context.Context) error {
	x.Mu.Lock()
	defer x.Mu.Unlock()
	x.lookLocked()
	return nil
}

func (x *testWatch) Stop(context.Context) error {
	x.Mu.Lock()
	defer x.Mu.Unlock()
	x.stopLocked()
	return nil
}

func (x *testWatch) Asleep() bool {
	x.Mu.Lock()
	defer x.Mu.Unlock()
	if !x.WaitAllowed || x.watch == nil || !x.watch.Stop() {
		return false
	}
	x.lookLocked() // only Stop tells whether a timer is pending
	return true
}

func (x *testWatch) stopLocked() {
	if x.watch != nil {
		x.watch.Stop()
	}
}

// lookLocked kills a control plane whose lease is about to end, or else looks again later.
func (x *testWatch) lookLocked() {
	x.stopLocked()
	if x.off || x.note.Term == 0 || x.NoWatch {
		return
	}
	tm := lease.Timings{TTL: x.watchTTL}
	left := x.note.Deadline - tm.KillBefore() - x.World.Now()
	if left <= 0 && x.WaitAllowed && x.FenceAt != 0 && x.World.Now() < x.note.Deadline+tm.SilentWait() {
		left = 100 * time.Millisecond
	}
	if left > 0 {
		x.watch = time.AfterFunc(min(left, tm.TTL/2), func() { (*Host)(x).Set(x.lookLocked) })
		return
	}
	if (*Host)(x).EndLocked(); !x.running {
		x.note, x.WaitAllowed = lease.Lease{}, false
		x.Address.removePermanent()
	}
}

// fence does what ExecStopPost= does.
func (h *Host) fence() {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	if !h.Unkillable {
		h.muted = true
		if h.note.Term == 0 || h.note.Deadline == lease.Forever {
			h.FenceAt = 0
			h.fenceMovedLocked()
		}
		(*testWatch)(h).lookLocked()
	}
}

// fenceDevice calls the device of the test.
func (w *World) fenceDevice(ctx context.Context, o mastership.FenceRequest) error {
	w.Mu.Lock()
	f := w.Fence
	w.Mu.Unlock()
	return f(ctx, o)
}
