package mastership

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// The lease is about the API. A household also finds its DNS server and its ingress at the virtual IP, so the last
// master retains the address without the lease, as long as its agent runs and it hears no other host that has it.

const (
	// arpProbeInterval is the time from one ARP probe to the next. A host that returns to the LAN sends two within a second.
	arpProbeInterval = 400 * time.Millisecond
	// Unanswered probes in a row, before this host takes an address that it does not have.
	probesIfAbsent   = 3
	probesAfterOwner = 10 // and up to as many more, or two former masters would take it and yield in step
)

// addressClaim is what the holder's machine means for the virtual IP.
type addressClaim struct {
	lastMaster  bool // no other host has had a newer term, as far as this one knows
	stopping    bool
	mayRun      bool       // the control plane may be running
	until       lease.Time // the end of the lease; 0 = there is none
	leaseEnding bool       // the lease has ended, or is about to
}

// atRisk reports whether the lease does not keep the address on the last master.
func (a addressClaim) atRisk() bool { return a.lastMaster && (a.leaseEnding || a.stopping) }

func (c *controller) addressClaim(now lease.Time) addressClaim {
	fact := c.holder.Fact()
	return addressClaim{
		lastMaster:  fact.Holder == c.node && (fact.Machine == 0 || fact.Machine == c.machine),
		stopping:    c.holder.Phase() == lease.Stopping,
		mayRun:      c.holder.Active(),
		until:       c.holder.Deadline(),
		leaseEnding: c.holder.Deadline() == 0 || now >= c.holder.Deadline()-c.timings.TTL/4,
	}
}

// retainAddress keeps the virtual IP on the last master while it has no lease, until ctx ends. It sleeps while this
// host has the lease, or another has the term.
func (s *Supervisor) retainAddress(ctx context.Context) error {
	for wait.On(ctx, s.controller.addressAtRisk) {
		r := retention{supervisor: s, lifetime: retainedLifetime(s.cluster.Config.LeaseTTL)}
		r.run(ctx)
	}
	return nil
}

// retainedLifetime returns how long the address outlasts an agent that hangs. It does not grow with a long lease: the
// host may return to a LAN in which another has long been the master.
func retainedLifetime(ttl time.Duration) time.Duration {
	return min(max(ttl/2, 2*time.Second), 5*time.Second)
}

// retention is one period in which the last master may retain the address.
type retention struct {
	supervisor *Supervisor
	lifetime   time.Duration // that the kernel gives the address after each renewal

	claim          addressClaim
	fenceCoversAPI bool       // the kernel fence applies to the whole API
	probesLeft     int        // ARP probes that have to go unanswered before this host takes the address
	freeAt         lease.Time // the last time at which no other host had the address
	retained       bool       // this host has the address without the lease
	touched        bool       // the address may not be as the promotion has left it
	renewAt        lease.Time
	lastErr        string // the error that was logged last
}

// run retains the address until the lease keeps it here again, or another host has a newer term. In the latter case
// it gives the address up.
func (r *retention) run(ctx context.Context) {
	if !r.refreshClaim(ctx) || !r.claim.atRisk() {
		return
	}
	r.setInitialProbes()
	for r.claim.lastMaster {
		if !r.claim.atRisk() && (!r.touched || r.supervisor.host.Address.Reinstate(ctx)) {
			return
		}
		r.renewAndProbe(ctx)
		if !r.claim.mayRun && r.supervisor.host.DrainPodLogs != nil {
			r.supervisor.host.DrainPodLogs()
		}
		if !r.refreshClaim(ctx) {
			if phase := r.supervisor.cluster.Phase(); phase != lease.Releasing && phase != lease.Standby {
				return // the next agent may come within the lifetime
			}
			break
		}
	}
	r.yield(ctx, nil)
}

// refreshClaim reads the current claim from the controller's loop, so an agent whose loop hangs renews nothing. It
// returns false when ctx has ended.
func (r *retention) refreshClaim(ctx context.Context) bool {
	c := r.supervisor.controller
	return c.runInLoop(ctx, func() { r.claim = c.addressClaim(c.clock()) }) == nil && ctx.Err() == nil
}

// setInitialProbes decides from the present state of the address how many ARP probes must go unanswered at first.
func (r *retention) setInitialProbes() {
	state, _ := r.supervisor.host.Address.State() // an error counts as not having it
	r.retained = state.Retained
	r.touched = state.Retained
	switch now := r.supervisor.cluster.Clock(); {
	case !state.Held:
		r.probesLeft = probesIfAbsent
	case now < r.claim.until, state.Retained: // the lease vouches for it, or the previous agent
		r.freeAt = now
	default:
		r.probesLeft = 1
	}
}

var errAPIReachable = errors.New("the control plane runs without its lease, and the kernel may not silence it")

// renewAndProbe renews the address if it is free, and then sends one ARP probe for another host that has it. After an
// answer or an error it gives the address up. It takes arpProbeInterval.
func (r *retention) renewAndProbe(ctx context.Context) {
	began := r.supervisor.cluster.Clock()
	var owner net.HardwareAddr
	err := r.renew(ctx, began)
	if err == nil {
		owner, err = r.supervisor.host.Address.Listen(ctx, arpProbeInterval)
	}
	switch {
	case ctx.Err() != nil:
		return
	case err != nil:
		if err.Error() != r.lastErr {
			r.supervisor.log.Info("the virtual IP is not retained without the lease", "why", err)
		}
		r.lastErr = err.Error()
		r.probesLeft = max(r.probesLeft, 1)
	case owner != nil && !offYield:
		r.probesLeft = probesAfterOwner + rand.N(probesAfterOwner)
	default:
		r.probesLeft = max(0, r.probesLeft-1)
		r.freeAt = began
	}
	if r.probesLeft > 0 {
		r.yield(ctx, owner)
	}
	wait.For(ctx, began+arpProbeInterval-r.supervisor.cluster.Clock())
}

// renew gives the address a new lifetime when that is due, and then has the kernel fence spare it.
func (r *retention) renew(ctx context.Context, now lease.Time) error {
	if r.apiMayBeReachable(ctx) {
		return errAPIReachable
	}
	if r.probesLeft > 0 || now-r.freeAt >= r.lifetime { // after a stall the last probe proves nothing
		return nil
	}
	if !r.retained || now >= r.renewAt {
		r.touched = true
		if err := r.supervisor.host.Address.Retain(r.lifetime); err != nil {
			return err
		}
		if !r.retained {
			r.supervisor.log.Info("the virtual IP stays here for other services than the API, until another host has it")
		}
		r.retained = true
		r.renewAt = now + r.lifetime/4
	}
	if !r.claim.leaseEnding {
		return nil
	}
	c := r.supervisor.controller
	return c.runInLoop(ctx, func() {
		if c.holder.Deadline() == r.claim.until { // after a renewal the address may be permanent again
			c.kernelFence.spareAddress(ctx, r.claim.until)
		}
	})
}

// apiMayBeReachable reports whether the loss of the address is all that keeps clients from an API without a lease.
func (r *retention) apiMayBeReachable(ctx context.Context) bool {
	h := r.supervisor.host
	r.fenceCoversAPI = r.fenceCoversAPI || h.LeaseFile.MayWait() // remembered, because a stop clears MayWait
	if !r.claim.leaseEnding || !r.claim.mayRun {
		return false
	}
	if r.fenceCoversAPI && h.KernelFence != nil && h.KernelFence.Intact() {
		return false
	}
	// The lease watch may have stopped the units, and lifted the fence.
	ctx, cancel := context.WithTimeout(ctx, arpProbeInterval)
	defer cancel()
	active, err := h.ControlPlane.AnyActive(ctx)
	return active || err != nil
}

// yield gives a retained address up; owner is the host that has it, or nil.
func (r *retention) yield(ctx context.Context, owner net.HardwareAddr) {
	if !r.retained {
		return
	}
	r.retained = false
	if owner != nil {
		r.supervisor.log.Info("another host has the virtual IP", "by", owner.String())
	}
	if err := r.supervisor.host.Address.Yield(ctx, owner); err != nil {
		r.supervisor.log.Warn("the virtual IP was not handed over; the kernel removes it", "within", r.lifetime, "err", err)
	}
}
