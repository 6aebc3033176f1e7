package mastership

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/lease/leasefile"
)

const (
	// fenceRetryPause is the pause after a kernel has refused the fence. Each try may run modprobe.
	fenceRetryPause = time.Minute
	// fenceSweepInterval is how often a host that needs no fence makes sure that it has none. A firewall that was saved
	// on a master brings the rules back.
	fenceSweepInterval = 5 * time.Second
)

// kernelFence passes each deadline of the lease to the kernel (S9). That happens in a goroutine of its own, since
// other programs may keep nftables locked for a while. Only the controller's loop calls the methods declared before run.
type kernelFence struct {
	kernel host.KernelFence // nil = this host has none
	clock  leasefile.Clock
	margin time.Duration // an extension is applied this long before the kernel's present deadline
	log    *slog.Logger

	updates chan fenceState // buffered by one: the newest state that run has not taken
	last    fenceState      // the state that was sent last
	muted   bool            // see mute
	sweepAt lease.Time      // when the next sweep is due

	// These belong to run.
	applied fenceState // what the kernel has
	retryAt lease.Time // no new attempt before then, after a refusal; 0 = there was none
}

// fenceState is the state that the fence should have.
type fenceState struct {
	deadline lease.Time // 0 = the control plane has stopped
	scope    host.FenceScope
	done     chan struct{} // closed when run has applied or scheduled the state
}

// expires reports whether the state is that of a lease with an end, which the kernel has to enforce.
func (s fenceState) expires() bool { return s.deadline != 0 && s.deadline != lease.Forever }

func newKernelFence(h *host.Host, t lease.Timings, clock leasefile.Clock, log *slog.Logger) *kernelFence {
	f := &kernelFence{clock: clock, margin: t.TTL * 3 / 10, log: log, updates: make(chan fenceState, 1)}
	if h != nil {
		f.kernel = h.KernelFence
	}
	return f
}

// setDeadline passes the end of the lease to the kernel. It waits for that only if the kernel has no deadline yet: an
// extension is safe at any delay.
func (f *kernelFence) setDeadline(ctx context.Context, deadline lease.Time) {
	state := fenceState{deadline: deadline, scope: host.FenceScope{Muted: f.muted}}
	if deadline == f.last.deadline || deadline <= f.clock() { // no renewal, so a retained address stays exempt
		state.scope.SparesAddress = f.last.scope.SparesAddress
	}
	f.send(ctx, state, state.expires() && !f.last.expires())
}

// spareAddress takes a retained virtual IP out of the fence, until the lease that ends at deadline is renewed.
func (f *kernelFence) spareAddress(ctx context.Context, deadline lease.Time) {
	state := f.last
	if !state.expires() { // the lease is the previous agent's, so the API's ports stay silent until a renewal
		state = fenceState{deadline: deadline, scope: host.FenceScope{Muted: true}}
	}
	if state.expires() && !state.scope.SparesAddress {
		state.scope.SparesAddress = true
		f.send(ctx, state, false)
	}
}

// mute silences the API's ports for the rest of this process, and reports whether the lease has an end.
func (f *kernelFence) mute(ctx context.Context) bool {
	f.muted = true
	f.last.scope.Muted = true
	if f.last.expires() {
		f.send(ctx, f.last, true)
	}
	return f.last.expires()
}

// reapply sends the last state again, in case another program has flushed the rules since the last renewal.
func (f *kernelFence) reapply(ctx context.Context) {
	if f.last.expires() {
		f.send(ctx, f.last, false)
	}
}

// sweep lifts a leftover fence if the control plane has stopped or the cluster is paused, once per fenceSweepInterval.
func (f *kernelFence) sweep(ctx context.Context, now lease.Time, duty lease.Duty) {
	stopped := duty.Until == 0 && !duty.Runs
	needsNoFence := duty.Until == lease.Forever || stopped
	if now >= f.sweepAt && needsNoFence {
		f.sweepAt = now + fenceSweepInterval
		f.setDeadline(ctx, duty.Until)
	}
}

// send hands state to run, in place of one that run has not taken yet. With await it waits until run has handled it.
func (f *kernelFence) send(ctx context.Context, state fenceState, await bool) {
	state.done = make(chan struct{})
	f.last = state
	if f.kernel == nil {
		return
	}
	select {
	case <-f.updates:
	default:
	}
	f.updates <- state
	if await {
		select {
		case <-state.done:
		case <-ctx.Done():
		}
	}
}

// run applies each new state to the kernel until ctx ends. It leaves the kernel's rules in place when it returns.
func (f *kernelFence) run(ctx context.Context) {
	var newest fenceState
	var due <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-due:
			f.apply(newest)
		case newest = <-f.updates:
			due = nil
			if delay := f.allowedDelay(newest); delay > 0 {
				due = time.After(delay)
			} else {
				f.apply(newest)
			}
			close(newest.done)
		}
	}
}

// allowedDelay returns how long a new state may wait before it is applied. Extensions are passed on seldom, because
// each change of nftables makes iptables-save and iptables-restore begin again. With a change every second, kube-proxy
// might never finish on a Pi.
func (f *kernelFence) allowedDelay(state fenceState) time.Duration {
	bothExpire := state.expires() && f.applied.expires()
	extends := bothExpire && state.deadline >= f.applied.deadline && state.scope == f.applied.scope
	if !extends || !f.kernel.Intact() {
		return 0
	}
	return f.applied.deadline - f.margin - f.clock()
}

// apply gives the kernel the deadline of state, or lifts the fence if the lease has no end. If the kernel refuses a
// deadline, apply lifts the fence and makes no new attempt for fenceRetryPause. It keeps the old rules instead if this
// process only stalled, the API is muted, or the lease has ended.
func (f *kernelFence) apply(state fenceState) {
	f.applied = fenceState{}
	if !state.expires() {
		f.lift(state.deadline == 0)
		return
	}
	if f.clock() < f.retryAt {
		return
	}
	err := gate.Retry(func() error { return f.kernel.Until(state.deadline, state.scope) })
	switch {
	case err == nil:
		f.applied = state
		f.retryAt = 0
	case errors.Is(err, gate.ErrStalled) || state.scope.Muted || f.clock() >= state.deadline:
		f.log.Warn("the kernel keeps the previous end of the lease", "err", err)
	case f.lift(false): // the previous deadline would silence a master whose lease is valid
		if f.retryAt == 0 {
			f.log.Warn("the kernel cannot end the lease, so fencing depends on stopping the units", "err", err, "do", "sudo relevo doctor")
		}
		f.retryAt = f.clock() + fenceRetryPause
	}
}

// lift removes the fence, and reports whether that has worked. stopped means that the control plane has stopped, so
// the responses left in its sockets must not be sent.
func (f *kernelFence) lift(stopped bool) bool {
	err := gate.Retry(func() error { return f.kernel.Lift(stopped) })
	if err != nil {
		f.log.Error("cannot lift the kernel fence, which may silence the API's ports", "err", err, "do", "sudo systemctl restart relevo")
	}
	return err == nil
}

// Mute silences the API of a master whose agent is about to end, until the next agent renews the lease. It reports
// whether a standby could take over meanwhile: false means that this host has no lease, or that the cluster is paused.
func (s *Supervisor) Mute(ctx context.Context) (expires bool) {
	c := s.controller
	_ = c.runInLoop(ctx, func() { expires = c.kernelFence.mute(ctx) }) // if this fails, `relevo fence` mutes the API
	return expires
}

// checkFenceCoverage lets the control plane that serves term outlast its lease, if the kernel fence would silence
// its API (S5).
func (s *Supervisor) checkFenceCoverage(ctx context.Context, term uint64) {
	if s.host.KernelFence == nil {
		return
	}
	err := s.host.KernelFence.Covers(ctx)
	if ctx.Err() != nil { // nothing was learnt
		return
	}
	if err != nil {
		s.log.Warn("the kernel may not silence this API, so the control plane is stopped whenever renewals fail", "err", err)
	}
	c := s.controller
	_ = c.runInLoop(ctx, func() {
		if c.holder.Term() == term && c.holder.MayStart() {
			c.setMayOutlastLease(err == nil)
		}
	})
}

// setMayOutlastLease records for the lease watch, and for the next agent, whether the control plane may outlast its lease.
func (c *controller) setMayOutlastLease(allowed bool) {
	if err := c.host.LeaseFile.AllowWait(allowed); err != nil {
		c.log.Error("cannot note whether the control plane may outlast its lease", "err", err)
	}
}

// isFenced reports whether the control plane may outlast its lease and the kernel has the fence's rules now. The lease
// watch makes the same check.
func (c *controller) isFenced() bool {
	return c.host.KernelFence != nil && c.host.LeaseFile.MayWait() && c.host.KernelFence.Intact()
}
