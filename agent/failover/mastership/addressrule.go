package mastership

import (
	"slices"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/lease"
)

// The lease protects only the API, but clients also reach DNS and the ingress at the virtual IP. So while no host
// answers for the address, one candidate serves it without the lease, for all ports but the API's. The last master
// comes first, and retains it. The standbys follow, and borrow it: see [standbyView.rank].
//
// A host takes the address only after a "silence": a time in which no host answers its ARP probes. A standby also asks
// witnesses (witness.go). "Heartbeats" are those of the master's replication stream.
//
// This file decides, without a clock or I/O. address.go carries that out.

const (
	// slowProbe is the time from one ARP probe to the next. A host that returns to the LAN sends two within a second.
	slowProbe = 400 * time.Millisecond
	// quickProbe is that time while clients wait for a standby to borrow the address, or to give it back.
	quickProbe = 100 * time.Millisecond

	// For how long probes must go unanswered before a host takes the address.
	silenceIfAbsent   = 3 * slowProbe   // the last master, if it does not have the address
	silenceAfterOwner = 4 * time.Second // the last master, after a host answered; random, up to twice this, to break ties
	silenceOfLoss     = 3 * quickProbe  // a standby, when the master's heartbeats have just stopped
	silenceInDoubt    = 2 * time.Second // a standby, otherwise
	silencePerRank    = 5 * quickProbe  // added for each standby that ranks before this one

	// witnessLead is how long before the end of that silence a standby asks the witnesses.
	witnessLead = 2 * quickProbe
)

// retainedLifetime returns how long the address outlasts an agent that hangs. It does not grow with a long lease: the
// host may return to a LAN in which another has long been the master.
func retainedLifetime(ttl time.Duration) time.Duration {
	return min(max(ttl/2, 2*time.Second), 5*time.Second)
}

// returnPeriod returns for how long a silent master may still return with its TCP connections intact. It covers the
// time for which spanning tree blocks a switch port.
func returnPeriod(t lease.Timings) time.Duration { return 5 * t.Patience() }

// addressClaim is what the state of this host means for the virtual IP.
type addressClaim struct {
	lastMaster  bool // this host is the holder of the newest term that it knows
	stopping    bool
	mayRun      bool       // the control plane may be running
	until       lease.Time // the end of the lease; 0 = there is none
	leaseEnding bool       // there is no lease, or at most a quarter of the TTL is left
	standbyClaim
}

// standbyClaim is the part of an addressClaim that only a standby has.
type standbyClaim struct {
	mayKeep      bool // a borrowed address may stay: no heartbeat arrives, and borrowing is allowed
	missesMaster bool // in addition, the master may be gone, so this standby probes
	justLost     bool // the heartbeats of the present, unreleased term stopped within returnPeriod
	rank         int  // the number of standbys that come first
}

// atRisk reports whether this host has to find out if any other answers for the address.
func (a addressClaim) atRisk() bool {
	return a.missesMaster || (a.lastMaster && (a.leaseEnding || a.stopping))
}

// standbyView is what a standby knows of the master.
type standbyView struct {
	node      string
	fact      lease.Fact
	timings   lease.Timings
	heardTerm uint64                 // of the last heartbeat; 0 = this agent has had none
	silentFor time.Duration          // since then
	members   func() []gossip.Member // not called while heartbeats arrive
}

// claim decides whether this standby may borrow the virtual IP, and how many standbys come before it.
//
// Missing heartbeats may be a fault of replication alone. So after returnPeriod the standby stops probing if gossip shows
// that the master serves. If it has the address by then, it keeps it, since gossip can be stale on an isolated host.
func (v standbyView) claim() standbyClaim {
	heard := v.heardTerm != 0
	heartbeatsArrive := heard && v.silentFor < readiness.SilentAfter
	if heartbeatsArrive || v.fact.Term == 0 || v.fact.Pause != lease.Running {
		return standbyClaim{}
	}
	members := v.members()
	heardRecently := heard && v.heardTerm == v.fact.Term && v.silentFor < returnPeriod(v.timings)
	return standbyClaim{
		mayKeep:      true,
		missesMaster: heardRecently || !slices.ContainsFunc(members, v.isServingMaster),
		justLost:     heardRecently && !v.fact.Released,
		rank:         v.rank(members),
	}
}

// isServingMaster reports whether gossip shows a member as the live master of the present term.
func (v standbyView) isServingMaster(m gossip.Member) bool {
	serves := m.Tags[cluster.TagRole] == string(api.RoleMaster) && m.Tags[cluster.TagTerm] == strconv.FormatUint(v.fact.Term, 10)
	return m.Node == v.fact.Holder && m.Status == gossip.Alive && serves
}

// rank counts the live standbys that come before this one. Those that serve the ingress come first, and then the name decides.
func (v standbyView) rank(members []gossip.Member) (rank int) {
	serves := slices.ContainsFunc(members, func(m gossip.Member) bool { return m.Node == v.node && cluster.ServesIngress(m) })
	for _, m := range members {
		isStandby := m.Node != v.fact.Holder && m.Tags[cluster.TagCandidate] != ""
		comesFirst := m.Node < v.node
		if cluster.ServesIngress(m) != serves {
			comesFirst = !serves
		}
		if isStandby && m.Status == gossip.Alive && comesFirst {
			rank++
		}
	}
	return rank
}

// isWitness reports whether a standby asks a member before it borrows the address.
func isWitness(m gossip.Member) bool {
	return m.Status == gossip.Alive && (m.Tags[cluster.TagCandidate] != "" || m.Tags[cluster.TagHasVote] != "")
}

// firstSilence returns for how long probes must go unanswered at first, if this host does not have the address.
func (a addressClaim) firstSilence() time.Duration {
	switch {
	case a.lastMaster:
		return silenceIfAbsent
	case a.justLost:
		return silenceOfLoss + a.delay()
	}
	return silenceInDoubt + a.delay()
}

func (a addressClaim) delay() time.Duration { return time.Duration(a.rank) * silencePerRank }

// sighting is the result of one probe.
type sighting int

const (
	sawNobody        sighting = iota
	sawOwner                  // a host answers for the address
	sawFirstBorrower          // a standby has borrowed it, and has a lower hardware address than this host
	sawLaterBorrower          // the same with a higher one
	probeFailed               // this host cannot ask, or cannot have the address
)

// testimony is what the witnesses report about the address.
type testimony int

const (
	notAsked  testimony = iota
	awaited             // they have been asked
	answered            // a witness reaches the address, so a host has it that this one cannot hear
	vacant              // a witness gets no answer either, or none replied but the router is reachable
	noWitness           // no witness or router replied: this host may be cut off, and must not announce the address
)

// addressState is all that decides whether this host serves the address without the lease.
type addressState struct {
	claim       addressClaim
	has         bool          // this host serves the address now
	apiExposed  bool          // see apiMayBeReachable
	silenceLeft time.Duration // for which probes still have to go unanswered
	stale       bool          // the last probe is too old to act on, as after a stall
	testimony   testimony     // since the silence began
}

// matters reports whether the rule still applies to this host.
func (s addressState) matters() bool {
	return s.claim.lastMaster || s.claim.missesMaster || (s.has && s.claim.mayKeep)
}

// after returns the state after a probe. If the probe saw nobody, or a borrower that has to yield to this host, the time
// listened counts towards the silence. Anything else restarts the silence. chance is a random number in [0, 1).
func (s addressState) after(seen sighting, listened time.Duration, chance float64) addressState {
	last := s.claim.lastMaster
	// The last master leaves the address to a borrower only if its own services may be down, as after a boot.
	outranks := last && (s.has || s.claim.mayRun)
	switch {
	case seen == sawNobody,
		seen == sawOwner && offYield,
		seen == sawFirstBorrower && outranks,
		seen == sawLaterBorrower && (outranks || s.has):
		s.silenceLeft = max(0, s.silenceLeft-listened)
		return s
	case last && seen == probeFailed:
		s.silenceLeft = max(s.silenceLeft, slowProbe)
	case last && seen == sawOwner:
		s.silenceLeft = silenceAfterOwner + time.Duration(chance*float64(silenceAfterOwner))
	default:
		s.silenceLeft = silenceInDoubt + s.claim.delay()
	}
	s.testimony = notAsked
	return s
}

// addressStep is what to do about the address until the next probe.
type addressStep int

const (
	leaveAddress addressStep = iota // give it up, if this host has it
	awaitProbe                      // neither take it nor renew it
	askWitnesses
	serveAddress
)

// decide returns the next step. A standby needs a testimony before it takes the address, but not to keep it.
func (s addressState) decide() addressStep {
	needsWitness := !s.claim.lastMaster && !s.has && !offWitness
	switch {
	case s.apiExposed, needsWitness && s.testimony == answered:
		return leaveAddress
	case needsWitness && s.testimony == notAsked && s.silenceLeft <= witnessLead:
		return askWitnesses
	case s.silenceLeft > 0:
		return leaveAddress
	case s.stale, needsWitness && s.testimony == awaited:
		return awaitProbe
	}
	return serveAddress
}

// probeInterval returns how long the next probe listens. A standby probes quickly shortly before it borrows the address,
// and afterwards while masterExpected is true, which is during returnPeriod.
func (s addressState) probeInterval(masterExpected bool) time.Duration {
	switch {
	case s.claim.lastMaster, s.has && !masterExpected, s.silenceLeft > silenceOfLoss+s.claim.delay():
		return slowProbe
	}
	return quickProbe
}
