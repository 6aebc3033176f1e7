package mastership

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	// borrowAnnouncements is how many times a standby announces a borrowed address, each after an unanswered probe.
	borrowAnnouncements = 3
	// expiryLag is how long after its lifetime the kernel may still have an address.
	expiryLag = 2 * time.Second
)

// addressClaim derives this candidate's claim to the virtual IP from the holder's state. It runs in the controller's loop.
func (c *controller) addressClaim(now lease.Time) addressClaim {
	fact := c.holder.Fact()
	claim := addressClaim{
		lastMaster:  fact.Holder == c.node && (fact.Machine == 0 || fact.Machine == c.machine),
		stopping:    c.holder.Phase() == lease.Stopping,
		mayRun:      c.holder.Active(),
		until:       c.holder.Deadline(),
		leaseEnding: c.holder.Deadline() == 0 || now >= c.holder.Deadline()-c.timings.TTL/4,
	}
	canBorrow := c.host.Address != nil && c.host.KernelFence != nil
	if canBorrow && !claim.lastMaster && !claim.mayRun && c.holder.Phase() == lease.Standby {
		view := standbyView{node: c.node, fact: fact, timings: c.timings, members: c.members}
		if position := c.host.Follower.Position(); position.FreshAt > 0 {
			view.heardTerm = position.Term
			view.silentFor = now - position.FreshAt
		}
		claim.standbyClaim = view.claim()
	}
	return claim
}

// serveWithoutLease applies the rule of addressrule.go until ctx ends. It sleeps while this host has the lease, or
// receives the master's heartbeats.
func (s *Supervisor) serveWithoutLease(ctx context.Context) error {
	yielded := make(chan struct{}, 1)
	var reporting sync.WaitGroup
	defer reporting.Wait()
	reporting.Go(func() { s.reportYields(ctx, yielded) })
	for inherits := true; ctx.Err() == nil; inherits = false {
		v := vigil{supervisor: s, lifetime: retainedLifetime(s.cluster.Config.LeaseTTL), yielded: yielded}
		if v.refreshClaim(ctx) && inherits {
			v.dropInherited(ctx)
		}
		if ctx.Err() == nil && v.claim.atRisk() {
			v.run(ctx)
		}
		select {
		case <-ctx.Done():
		case <-s.controller.addressAtRisk:
		case <-s.readiness.MasterSilent(): // fires up to one renewal interval before addressAtRisk
		}
	}
	return nil
}

// vigil holds the state of one period in which this host knows of no master that keeps the virtual IP with a lease.
// Meanwhile it probes for the address, and retains or borrows it if no other host answers.
type vigil struct {
	supervisor *Supervisor
	lifetime   time.Duration   // that the kernel gives the address after each renewal
	yielded    chan<- struct{} // wakes reportYields

	addressState
	fenceCoversAPI bool       // the kernel fence applies to the whole API
	freeAt         lease.Time // when the last probe began, or begin found the address safely here
	touched        bool       // the address was retained, so a master has to reinstate it
	renewAt        lease.Time
	wasBorrowed    bool   // a standby has had the address since this host last had it
	lastErr        string // the error that was logged last

	// These matter only to a standby. The guard is a [gate.AddressGuard], which keeps it from passing for the master.
	testimonies   chan testimony // delivers the result of askWitnesses; nil = none is awaited
	asking        sync.WaitGroup
	guardUntil    lease.Time // when the kernel ends the guard; 0 = there is none
	expectedUntil lease.Time // the end of returnPeriod; until then the guard drops resets
	announcements int        // that are still due
}

// dropInherited removes the borrowed address and the guard that a crashed agent may have left.
func (v *vigil) dropInherited(ctx context.Context) {
	h := v.supervisor.host
	if state, _ := h.Address.State(); state.Retained && !v.claim.lastMaster {
		v.has = true
		if !v.yield(ctx, nil) {
			return
		}
	}
	if h.KernelFence != nil {
		v.liftGuard()
	}
}

// run probes, and serves the address whenever the rule says so. If this host gets a lease, run returns and the address
// stays. It gives the address up when the rule no longer applies, or when the last master learns of a newer holder.
func (v *vigil) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer v.asking.Wait()
	defer cancel()
	h := v.supervisor.host
	v.begin()
	for v.matters() {
		last := v.claim.lastMaster
		if last && v.guardUntil != 0 { // this borrower has got the term, and the guard would silence its API
			v.liftGuard()
		}
		if last && !v.claim.atRisk() && (!v.touched || h.Address.Reinstate(ctx)) {
			return
		}
		v.actAndProbe(ctx)
		if last && !v.claim.mayRun && h.DrainPodLogs != nil {
			h.DrainPodLogs()
		}
		if !v.refreshClaim(ctx) {
			if phase := v.supervisor.cluster.Phase(); v.guardUntil == 0 && phase != lease.Releasing && phase != lease.Standby {
				return // the agent ends: keep the address, since the next agent may start within its lifetime
			}
			break
		}
		if last && !v.claim.lastMaster {
			break
		}
	}
	var owner net.HardwareAddr
	if v.has && v.guardUntil != 0 && ctx.Err() == nil { // find the owner, so that yield can redirect the clients to it
		heard, _ := h.Address.Listen(ctx, slowProbe, true) // after an error the clients find it by themselves
		owner = heard.Owner
	}
	v.yield(ctx, owner)
}

// refreshClaim reads the current claim from the controller's loop, so an agent whose loop hangs renews nothing. It
// returns false when ctx has ended.
func (v *vigil) refreshClaim(ctx context.Context) bool {
	c := v.supervisor.controller
	return c.runInLoop(ctx, func() { v.claim = c.addressClaim(c.clock()) }) == nil && ctx.Err() == nil
}

// begin decides from the present state of the address for how long probes must go unanswered at first.
func (v *vigil) begin() {
	state, _ := v.supervisor.host.Address.State() // an error counts as not having it
	v.has = state.Retained
	v.touched = state.Retained
	switch now := v.supervisor.cluster.Clock(); {
	case !state.Held || !v.claim.lastMaster:
		v.silenceLeft = v.claim.firstSilence()
	case now < v.claim.until, state.Retained: // no wait: the lease is valid, or the address is retained already
		v.freeAt = now
	default:
		v.silenceLeft = slowProbe
	}
}

// actAndProbe carries out the next step, and then sends one ARP probe for another host that has the address. It gives the
// address up after an error, or if it finds a host with a better claim. Each call lasts at least one probe interval.
func (v *vigil) actAndProbe(ctx context.Context) {
	s := v.supervisor
	began := s.cluster.Clock()
	err := v.act(ctx, began)
	interval := v.probeInterval(began < v.expectedUntil)
	seen := probeFailed
	var other net.HardwareAddr
	if err == nil {
		seen, other, err = v.probe(ctx, interval)
	}
	if ctx.Err() != nil {
		return
	}
	if err != nil && err.Error() != v.lastErr {
		v.lastErr = err.Error()
		s.log.Info("the virtual IP is not served without the lease", "why", err)
	}
	select {
	case v.testimony = <-v.testimonies:
	default:
	}
	if v.testimony == answered && seen == sawNobody && !v.claim.lastMaster {
		seen = sawOwner
	}
	if !v.has && (seen == sawFirstBorrower || seen == sawLaterBorrower) {
		v.wasBorrowed = true
	}
	v.addressState = v.after(seen, interval, rand.Float64())
	if v.testimony != awaited {
		v.testimonies = nil
	}
	v.freeAt = began
	if v.silenceLeft > 0 {
		v.yield(ctx, other)
	}
	wait.For(ctx, began+interval-s.cluster.Clock())
}

// probe returns what one probe shows, and the hardware address of the other host that it has found.
func (v *vigil) probe(ctx context.Context, limit time.Duration) (sighting, net.HardwareAddr, error) {
	address := v.supervisor.host.Address
	heard, err := address.Listen(ctx, limit, v.has && !v.claim.lastMaster)
	switch {
	case err != nil:
		return probeFailed, nil, err
	case heard.Owner != nil:
		return sawOwner, heard.Owner, nil
	case heard.Borrower == nil:
		return sawNobody, nil, nil
	}
	if own, err := address.HardwareAddr(); err == nil && bytes.Compare(own, heard.Borrower) < 0 {
		return sawLaterBorrower, heard.Borrower, nil
	}
	return sawFirstBorrower, heard.Borrower, nil
}

var errAPIReachable = errors.New("the control plane runs without its lease, and the kernel may not silence it")

// act carries out what the rule decides. An error means that this host must not have the address.
func (v *vigil) act(ctx context.Context, now lease.Time) error {
	v.apiExposed = v.apiMayBeReachable(ctx)
	v.stale = now-v.freeAt >= v.lifetime
	switch v.decide() {
	case leaveAddress:
		v.yield(ctx, nil)
		if v.apiExposed {
			return errAPIReachable
		}
	case askWitnesses:
		testimonies := make(chan testimony, 1)
		v.testimonies = testimonies
		v.testimony = awaited
		v.asking.Go(func() { testimonies <- v.supervisor.askWitnesses(ctx) })
	case serveAddress:
		if v.claim.lastMaster {
			return v.retain(ctx, now)
		}
		return v.borrow(ctx, now)
	}
	return nil
}

// renew gives the address a new lifetime when that is due.
func (v *vigil) renew(now lease.Time) error {
	if v.has && now < v.renewAt {
		return nil
	}
	v.touched = true
	if err := v.supervisor.host.Address.Retain(v.lifetime); err != nil {
		return err
	}
	if !v.has {
		v.supervisor.log.Info("the virtual IP is here for other services than the API, until another host answers for it", "last_master", v.claim.lastMaster)
	}
	v.has = true
	v.renewAt = now + v.lifetime/4
	return nil
}

// retain renews the address on the last master. If the lease is ending, it also exempts the address from the kernel fence.
func (v *vigil) retain(ctx context.Context, now lease.Time) error {
	if err := v.renew(now); err != nil {
		return err
	}
	if v.wasBorrowed { // a borrower that has vanished cannot report it
		v.wasBorrowed = false
		v.supervisor.host.Address.CorrectNeighbours()
	}
	if !v.claim.leaseEnding {
		return nil
	}
	c := v.supervisor.controller
	return c.runInLoop(ctx, func() {
		if c.holder.Deadline() == v.claim.until { // after a renewal the address may be permanent again
			c.kernelFence.spareAddress(ctx, v.claim.until)
		}
	})
}

// borrow takes or renews the address on a standby. It first sets a guard that outlasts the address. It announces a
// newly taken address to the LAN, unless this host may be the one that is cut off (noWitness).
func (v *vigil) borrow(ctx context.Context, now lease.Time) error {
	s := v.supervisor
	taking := !v.has
	if taking {
		v.expectedUntil = now + returnPeriod(s.controller.timings)
		v.announcements = 0
		if v.testimony != noWitness {
			v.announcements = borrowAnnouncements
		}
	}
	if v.guardUntil < now+v.lifetime+expiryLag {
		period := 3*v.lifetime + expiryLag // long, so that nftables seldom changes; see allowedDelay
		v.guardUntil = now + period
		if err := v.setGuard(period, v.expectedUntil-now); err != nil {
			return err
		}
	}
	if err := v.renew(now); err != nil {
		return err
	}
	if taking {
		s.timeline.Note("borrows the virtual IP, for which no host answers")
	}
	if v.announcements == 0 {
		return nil
	}
	if taking {
		defer s.host.Address.CorrectNeighbours() // the announcement gets the socket first
	}
	v.announcements--
	return s.host.Address.AnnounceBorrowed(ctx)
}

// setGuard sets the guard for period. For the first holdResets of it, this host resets no connection to the address.
func (v *vigil) setGuard(period, holdResets time.Duration) error {
	if offGuard {
		return nil
	}
	return gate.Retry(func() error { return v.supervisor.host.KernelFence.GuardAddress(period, holdResets) })
}

func (v *vigil) liftGuard() {
	v.guardUntil = 0
	if err := gate.Retry(v.supervisor.host.KernelFence.LiftAddressGuard); err != nil {
		v.supervisor.log.Warn("the rules for a borrowed virtual IP were not removed; the kernel ends them in some seconds", "err", err)
	}
}

// apiMayBeReachable reports whether keeping the address could expose an API that has no lease: the lease is ending,
// the units may still run, and the kernel fence is not known to silence them.
func (v *vigil) apiMayBeReachable(ctx context.Context) bool {
	h := v.supervisor.host
	v.fenceCoversAPI = v.fenceCoversAPI || h.LeaseFile.MayWait() // remembered, because a stop clears MayWait
	if !v.claim.leaseEnding || !v.claim.mayRun {
		return false
	}
	if v.fenceCoversAPI && h.KernelFence != nil && h.KernelFence.Intact() {
		return false
	}
	// The lease watch may have stopped the units, and lifted the fence.
	ctx, cancel := context.WithTimeout(ctx, slowProbe)
	defer cancel()
	active, err := h.ControlPlane.AnyActive(ctx)
	return active || err != nil
}

// yield gives the address up if this host has it without the lease, and then lifts the guard. Neighbours are redirected
// to other, unless that is nil. yield returns false if giving the address up has failed.
func (v *vigil) yield(ctx context.Context, other net.HardwareAddr) bool {
	s := v.supervisor
	if v.has {
		v.has = false
		if err := s.host.Address.Yield(ctx, other); err != nil {
			s.log.Warn("the virtual IP was not handed over; the kernel removes it", "within", v.lifetime, "err", err)
			v.guardUntil = 0 // never lift the guard: it must outlast the address, and expires by itself
			return false
		}
		wait.Wake(v.yielded)
		if other != nil {
			s.log.Info("another host has the virtual IP", "by", other.String())
		}
		if v.guardUntil != 0 {
			s.timeline.Note("gives the borrowed virtual IP back")
		}
	}
	if v.guardUntil != 0 {
		v.liftGuard()
	}
	return true
}
