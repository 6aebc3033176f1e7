package agent

import (
	"context"
	"errors"
	"time"

	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
)

// testFence is the kernel fence. The tests of package gate hold the real one to the same.
type testFence testHost

func (f *testFence) Until(deadline lease.Time, scope host.FenceScope) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.noFence == nil && !f.off {
		f.fenceAt, f.muted = deadline, scope.Muted
		f.address.spared = scope.SparesAddress
		f.fenceChanges++
		(*testHost)(f).fenceMovedLocked()
		(*testHost)(f).sendLocked()
	}
	return f.noFence
}

// errDropped, as a host's uncovered, stands for a firewall that drops the connection of the check.
var errDropped = errors.New("no response")

func (f *testFence) Covers(ctx context.Context) error {
	f.mu.Lock()
	err := f.uncovered
	f.mu.Unlock()
	if err == errDropped {
		<-ctx.Done()
	}
	return err
}

// fenceMovedLocked tells the world from when on the control plane is silent, and that it is heard again.
func (h *testHost) fenceMovedLocked() {
	wasSilent := h.isSilent()
	if h.mayWait || h.silentAt.Load() != 0 {
		h.silentAt.Store(int64(h.fenceAt))
	}
	if wasSilent && !h.isSilent() && h.running {
		h.w.planeStarted(h)
	}
}

func (h *testHost) isSilent() bool {
	at := lease.Time(h.silentAt.Load())
	return at != 0 && h.w.now() >= at
}

func (f *testFence) Intact() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.fenceAt != 0
}

func (f *testFence) Lift(stopped bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if stopped {
		f.dropped = nil
	}
	f.fenceAt, f.muted = 0, false
	(*testHost)(f).fenceMovedLocked()
	(*testHost)(f).sendLocked()
	return nil
}

// sendLocked takes responses that have passed the gate. They reach their clients unless the fence drops them, and
// then TCP sends them again later.
func (h *testHost) sendLocked(revisions ...uint64) {
	h.dropped = append(h.dropped, revisions...)
	if h.fenceAt == 0 || !h.muted && h.w.now() < h.fenceAt {
		h.answered, h.dropped = append(h.answered, h.dropped...), nil
	}
}

// testWatch is relevo-lease-watch.service.
type testWatch testHost

func (x *testWatch) Start(context.Context) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.lookLocked()
	return nil
}

func (x *testWatch) Stop(context.Context) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.stopLocked()
	return nil
}

func (x *testWatch) Asleep() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if !x.mayWait || x.watch == nil || !x.watch.Stop() {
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
	if x.off || x.note.Term == 0 || x.noWatch {
		return
	}
	tm := lease.Timings{TTL: x.watchTTL}
	left := x.note.Deadline - tm.KillBefore() - x.w.now()
	if left <= 0 && x.mayWait && x.fenceAt != 0 && x.w.now() < x.note.Deadline+tm.Silent() {
		left = 100 * time.Millisecond
	}
	if left > 0 {
		x.watch = time.AfterFunc(min(left, tm.TTL/2), func() { (*testHost)(x).set(x.lookLocked) })
		return
	}
	if (*testHost)(x).endLocked(); !x.running {
		x.note, x.mayWait = lease.Lease{}, false
		x.address.removePermanent()
	}
}

// fence does what ExecStopPost= does.
func (h *testHost) fence() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.unkillable {
		h.muted = true
		if h.note.Term == 0 || h.note.Deadline == lease.Forever {
			h.fenceAt = 0
			h.fenceMovedLocked()
		}
		(*testWatch)(h).lookLocked()
	}
}
