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
	// fenceSweep is how often a host that needs no fence makes sure that it has none. A firewall that was saved
	// on a master brings the rules back.
	fenceSweep = 5 * time.Second
)

// kernelFence passes each deadline of the lease to the kernel (S9). That happens in a goroutine of its own, since
// other programs may keep nftables locked for a while. All methods above run belong to the controller's loop.
type kernelFence struct {
	kernel host.KernelFence // nil = this host has none
	clock  leasefile.Clock
	margin time.Duration // how long before its deadline the kernel gets the next one
	log    *slog.Logger

	orders  chan fenceOrder // buffered by one: the newest that run has not taken
	last    fenceOrder
	muted   bool // for the rest of this process
	sweepAt lease.Time

	// These belong to run.
	applied fenceOrder // what the kernel has
	retryAt lease.Time // 0 = the kernel has not refused
}

// fenceOrder is the state that the fence should have.
type fenceOrder struct {
	deadline lease.Time // 0 = the control plane has stopped
	scope    host.FenceScope
	done     chan struct{}
}

func (o fenceOrder) expires() bool { return o.deadline != 0 && o.deadline != lease.Forever }

func newKernelFence(h *host.Host, t lease.Timings, clock leasefile.Clock, log *slog.Logger) *kernelFence {
	f := &kernelFence{clock: clock, margin: t.TTL * 3 / 10, log: log, orders: make(chan fenceOrder, 1)}
	if h != nil {
		f.kernel = h.KernelFence
	}
	return f
}

// set passes a deadline on. It waits only if the kernel has no deadline yet: an extension is safe at any delay.
func (f *kernelFence) set(ctx context.Context, deadline lease.Time) {
	o := fenceOrder{deadline: deadline, scope: host.FenceScope{Muted: f.muted}}
	if deadline == f.last.deadline || deadline <= f.clock() { // only a renewal makes the address permanent again
		o.scope.SparesAddress = f.last.scope.SparesAddress
	}
	f.send(ctx, o, o.expires() && !f.last.expires())
}

// spareAddress takes a retained virtual IP out of the fence, until the lease that ends at deadline is renewed.
func (f *kernelFence) spareAddress(ctx context.Context, deadline lease.Time) {
	o := f.last
	if !o.expires() { // a fence would be that of the previous agent
		o = fenceOrder{deadline: deadline, scope: host.FenceScope{Muted: true}}
	}
	if o.expires() && !o.scope.SparesAddress {
		o.scope.SparesAddress = true
		f.send(ctx, o, false)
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

// restore repeats the last order, in case another program has flushed the rules since the last renewal.
func (f *kernelFence) restore(ctx context.Context) {
	if f.last.expires() {
		f.send(ctx, f.last, false)
	}
}

// sweep lifts a fence that this host does not need, when that is due.
func (f *kernelFence) sweep(ctx context.Context, now lease.Time, d lease.Duty) {
	if now >= f.sweepAt && (d.Until == lease.Forever || d.Until == 0 && !d.Runs) {
		f.sweepAt = now + fenceSweep
		f.set(ctx, d.Until)
	}
}

func (f *kernelFence) send(ctx context.Context, o fenceOrder, await bool) {
	o.done = make(chan struct{})
	f.last = o
	if f.kernel == nil {
		return
	}
	select {
	case <-f.orders:
	default:
	}
	f.orders <- o
	if await {
		select {
		case <-o.done:
		case <-ctx.Done():
		}
	}
}

// run carries out the orders until ctx ends. The fence stays as it is then.
func (f *kernelFence) run(ctx context.Context) {
	var newest fenceOrder
	var due <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-due:
			f.apply(newest)
		case newest = <-f.orders:
			due = nil
			if delay := f.delay(newest); delay > 0 {
				due = time.After(delay)
			} else {
				f.apply(newest)
			}
			close(newest.done)
		}
	}
}

// delay returns how long an order may wait. Extensions are passed on seldom, because each change of nftables makes
// iptables-save and iptables-restore begin again. With a change every second, kube-proxy might never finish on a Pi.
func (f *kernelFence) delay(o fenceOrder) time.Duration {
	extends := o.expires() && f.applied.expires() && o.deadline >= f.applied.deadline && o.scope == f.applied.scope
	if !extends || !f.kernel.Intact() {
		return 0
	}
	return f.applied.deadline - f.margin - f.clock()
}

func (f *kernelFence) apply(o fenceOrder) {
	f.applied = fenceOrder{}
	if !o.expires() {
		f.lift(o.deadline == 0)
		return
	}
	if f.clock() < f.retryAt {
		return
	}
	err := gate.Retry(func() error { return f.kernel.Until(o.deadline, o.scope) })
	switch {
	case err == nil:
		f.applied, f.retryAt = o, 0
	case errors.Is(err, gate.ErrStalled) || o.scope.Muted || f.clock() >= o.deadline:
		f.log.Warn("the kernel keeps the previous end of the lease", "err", err)
	case f.lift(false): // an older timeout would silence a master that has its lease
		if f.retryAt == 0 {
			f.log.Warn("the kernel cannot end the lease, so fencing depends on stopping the units", "err", err, "do", "sudo relevo doctor")
		}
		f.retryAt = f.clock() + fenceRetryPause
	}
}

// lift removes the fence, and reports whether that has worked.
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
	_ = c.runInLoop(ctx, func() { expires = c.kernelFence.mute(ctx) }) // without the loop `relevo fence` mutes it
	return expires
}

// checkCoverage lets a control plane that serves in term outlast its lease, if the kernel would silence it (S5).
func (s *Supervisor) checkCoverage(ctx context.Context, term uint64) {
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
			c.allowWait(err == nil)
		}
	})
}

// allowWait notes for the lease watch, and for the next agent, whether the control plane may outlast its lease.
func (c *controller) allowWait(allowed bool) {
	if err := c.host.LeaseFile.AllowWait(allowed); err != nil {
		c.log.Error("cannot note whether the control plane may outlast its lease", "err", err)
	}
}

// isFenced reports whether it may, and the kernel has the rules now. The lease watch looks at the same.
func (c *controller) isFenced() bool {
	return c.host.KernelFence != nil && c.host.LeaseFile.MayWait() && c.host.KernelFence.Intact()
}
