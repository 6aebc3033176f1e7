// Package lease decides which host may run the control plane, until when, and which host
// comes next. Its promise: at most one host runs the control plane at any moment.
//
// It has three state machines. Every candidate runs a [Holder] and a [Gate], every voter runs an
// [Arbiter], and an Arbiter acts only while its host is the raft leader. Each has a method Step, which takes
// the time and one [Event], and returns the [Action]s to carry out, in order. The result of an
// action comes back as another event. The package touches nothing: no clock, no I/O, no
// goroutine, and no other package of relevo.
//
// # The rules
//
// H is the holder and A is the arbiter. A term is one mastership; its number grows by one with
// each change. All times are readings of a monotonic clock that counts suspend
// (CLOCK_BOOTTIME). H and A never compare their readings with each other, only durations.
//
//	S1  H's control plane is heard only while now < t_send + TTL. t_send is the moment at
//	    which H sent the newest renewal that was acknowledged, or pledged (S10), for its term.
//	S2  A acknowledges a renewal for (term, H) only if the replicated state names H for that
//	    term and a quorum has just confirmed that A still leads. A notes the moment on its
//	    own clock. H is one machine: a board with a copy of its SD card has the same name,
//	    and may replace H only when S3 would let any host follow.
//	S3  A proposes a new term only when max(last ack to H, A became leader) +
//	    TTL×(1+drift) + margin has passed, or H released the term, or a fence device
//	    confirmed that H is off. A release must carry the ID of the newest ack: one that
//	    arrives after H was acknowledged again does not count. TTL is the longer of A's
//	    and H's. A renewal of an H that is not yet cleared (S11) restarts the wait, even if
//	    it is refused.
//	S4  A candidate starts units only after its term is committed and its own first renewal
//	    in that term is acknowledged.
//	S5  H finishes stopping inside its lease. It begins TTL/3 before the end, and kills what
//	    still runs TTL/6 before the end. Only while it sees that S9 covers its API may the units
//	    wait for the next renewal instead, for [Timings.SilentWait].
//	S6  Everything that acts for the master carries the term. A host that sees a higher term
//	    stands down.
//
// With a synchronous copy there is a second promise: no acknowledged write is lost when one host
// fails or is cut off. The replicated state has a set of standbys for it, the [Confirmers].
//
//	S7  An answer of the API leaves H only when every standby that is in the set, or may get into
//	    it, has confirmed the revision that the datastore had then. H asks to have a standby added
//	    once the standby has all that H has answered. H stops waiting for a standby when its removal
//	    is committed.
//	    Each ack tells whether there is a set, since H may have booted with a state that lacks it.
//	S8  A gives the next term to a member of the set, unless none can take it. It proposes no term
//	    while a change of the set is under way, and no change after a term. What a host is known
//	    to have, as a member or after a release, does not hold for a board with a copy of its SD card.
//
// A process that waits for its disk can neither act nor be killed, so S5 may fail. Then a last rule keeps both promises.
//
//	S9  The kernel of H silences the API's ports and the virtual IP at t_send + TTL, without a
//	    process. The ports are also silent from the end of an agent until the next one has renewed.
//	    Only a running agent may retain or borrow the address, for other ports.
//
// Electing an arbiter takes writes to the disks of a majority, but keeping a lease should take none. So the voters
// can extend a lease without an arbiter. These rules apply once the voters have recorded a [Level] that includes them.
//
//	S10 H, if an arbiter has acknowledged this process, may ask the voters themselves. A voter whose
//	    state names H pledges, in memory, to clear (S11) no other holder for the wait of S3. The pledges of a
//	    majority count like an ack. A voter that has started pledges only when it has applied its log.
//	S11 A acknowledges a new holder only when a majority has cleared it, unless the last term was
//	    released. A voter does so if its state names that holder, it has no pledge to another, and the
//	    wait of S3 has passed since its start and since the last change of the voters.
//
// # Why this suffices
//
// Suppose that H runs the control plane in term T, and that another host is to run it in T+1.
//
//  1. The other host starts only after T+1 is committed (S4), and A proposes T+1 only after
//     the wait of S3. So it is enough that H has stopped when that wait ends.
//  2. H counts its lease from the moment at which it sent a renewal (S1). A counts its wait
//     from the moment at which it acknowledged that renewal, which is later, and waits longer
//     than TTL by more than two clocks can drift apart. So the lease ends first, and H has
//     stopped by then (S5) or cannot be heard (S9).
//  3. A new arbiter does not know what the old one acknowledged, so it waits from its own
//     election. That is late enough. The old one had each ack confirmed by a quorum (S2), and
//     some voter in that quorum also elected the new one. A voter that has voted for a new
//     leader does not confirm the old one any more. So it confirmed before it voted, and H had
//     sent the renewal before that.
//  4. There are two ways around the wait, and in both H has stopped: it released the term after
//     its units were down, or a fence device confirmed that it is off.
//  5. A host that missed all of this learns of T+1 with the next message that it gets, and
//     stops at once (S6). Its lease has stopped it long before.
//  6. The first master is the exception: it may have run its control plane before there was a
//     lease, and no wait ends that. So no other host or machine follows it before it has served,
//     unless an operator forces the change.
//  7. While the cluster is paused H keeps its lease for ever, and A gives no term away. After
//     the pause A first waits for a renewal which shows that H counts again, unless an operator
//     forces the end of the pause, and so vouches for H.
//  8. With pledges H may outlast the commit of T+1, but not the first ack in it (S4). The majority
//     that cleared T+1 shares a voter with each that pledged to H. That voter's pledge had run out,
//     and it gives no other, since T+1 is in its log.
//
// # Where the rules are
//
//	S1, S5  Holder.onAcked and Holder.enforceDeadline; `relevo fence --watch` for an
//	        agent that hangs or crashes
//	S2      Arbiter.refuseReason and Arbiter.onConfirmed
//	S3      Arbiter.leaseEnd, Arbiter.Judge, Arbiter.onReleaseAsked, and Step on [FenceConfirmed]
//	S4      Holder.onFact and Holder.onAcked
//	S6      Fact.isHeldBy, Holder.onFact and Holder.standDown
//	S7      Gate.pass, Gate.belongsInSet and Gate.onRecorded
//	S8      Arbiter.onConfirmersAsked, Arbiter.chooseSuccessor and Arbiter.judgeLoss
//	S9      [SetLease] and [ClearLease], carried out by gate.Fence
//	S10     Holder.needsPledges and Arbiter.Pledge
//	S11     Arbiter.claimToClear and Arbiter.Clear
//
// Arbiter.chooseSuccessor picks the host that follows, and Arbiter.verdict says why a host cannot.
//
// disk.go has the rules D1 to D4, for a disk that fails, reach.go R1 to R5, for a host that cannot be called,
// lasting.go L1 to L5, for the writes that have to survive any power cut, newest.go L6 and L7, for a disk that goes back in
// time, volume.go V1 to V8, for the lease of a volume, and pair.go P1 to P6, for two hosts with a tiebreaker.
//
// Package sim plays whole clusters with these machines against these rules; controls.go lists
// the protections that a test build can switch off to show that it would notice.
package lease

import (
	"fmt"
	"time"
)

// Time is a reading of CLOCK_BOOTTIME on one host. Readings of different hosts cannot be
// compared.
type Time = time.Duration

// Forever is the deadline of a lease while the cluster is paused.
const Forever Time = 1<<63 - 1

// Timings holds lease_ttl, the one setting. All other durations derive from it.
type Timings struct{ TTL time.Duration }

// The limits of lease_ttl. With less than MinTTL a slow SD card, or a pause in the scheduling
// of an ARMv6 board, looks like a dead master.
const (
	MinTTL = 3 * time.Second
	MaxTTL = 60 * time.Second
)

// minPatience is the lease for which the waits that use [Timings.Patience] were chosen.
const minPatience = 6 * time.Second

// Patience returns the TTL, but at least 6 s. It is the unit of the waits for things that a short lease does not make
// faster: a switch or a host that boots, an agent that restarts, a control plane that stops, a busy host.
func (t Timings) Patience() time.Duration { return max(t.TTL, minPatience) }

// RenewInterval returns the pause between two renewals. It leaves six attempts in a lease.
func (t Timings) RenewInterval() time.Duration { return t.TTL / 6 }

// StopBefore returns how long before the end of its lease the holder begins to stop its units (S5).
func (t Timings) StopBefore() time.Duration { return t.TTL / 3 }

// KillBefore returns how long before the end of its lease the holder kills the units that still run (S5).
func (t Timings) KillBefore() time.Duration { return t.TTL / 6 }

// ExitWait returns how long the virtual IP stays after a kill, unless the processes end sooner. They close their
// connections as they end, which a client hears only while the address is there.
func (t Timings) ExitWait() time.Duration { return t.KillBefore() / 2 }

// SilentWait returns how long a control plane that the kernel has silenced waits for the next renewal before it is stopped
// (S5). A network switch boots within that time.
func (t Timings) SilentWait() time.Duration { return 10 * t.Patience() }

// RestartWait returns how much longer the arbiter waits for a holder that has announced a restart of its agent.
func (t Timings) RestartWait() time.Duration { return 5 * t.Patience() }

// ExpiryWait returns how long after its last ack the arbiter can be sure that the lease has ended (S3). The 2.1 % cover one
// clock that is 1 % slow and another that is 1 % fast; real hosts are off by less than 0.02 %. TTL/60 covers a timer
// that fires late.
func (t Timings) ExpiryWait() time.Duration { return t.TTL + t.TTL*21/1000 + t.TTL/60 }

// ShortestTTLFor returns the shortest lease_ttl, in whole seconds, for a network on which a renewal takes as long as delay
// to be acknowledged. With that lease the holder would begin to stop only if a renewal took twice as long.
func ShortestTTLFor(delay time.Duration) time.Duration {
	// TTL/6 + 2·delay <= TTL - TTL/3, see RenewInterval and StopBefore.
	return max(MinTTL, (4*delay + time.Second - 1).Truncate(time.Second))
}

// StaleAfter returns the age from which the report of a candidate no longer counts.
func (t Timings) StaleAfter() time.Duration { return t.TTL / 2 }

// BlackoutWait returns how long the arbiter waits for a holder that it has never heard, before it promotes a standby whose
// lag it cannot measure. After a power cut of the whole site the hosts boot at different speeds, and the holder has the
// newest data.
func (t Timings) BlackoutWait() time.Duration { return 10 * t.Patience() }

// PausePhase tells whether automatic promotion is switched off.
type PausePhase string

// The phases of a pause. Resuming means that an operator has asked to resume, and that the holder has not yet shown
// that it knows. Until then the holder may run without a deadline, so the arbiter must not give the term away.
const (
	Running  PausePhase = ""
	Paused   PausePhase = "paused"
	Resuming PausePhase = "resuming"
)

// Fact is the committed, replicated state, together with the number of voters. [Holder] and [Arbiter] take it as an
// event. Holder "" with Term 0 means that the cluster never had a master.
type Fact struct {
	Term             uint64
	Holder           string
	Machine          uint64        // tells apart several machines with the name of the holder
	Released         bool          // the holder has given the term back
	TTL              time.Duration // the longest lease that the holder may count; 0 = the TTL of the arbiter
	Pause            PausePhase
	Epoch            uint64     // grows with each change of Pause
	InSync           []string   // the hosts that had the newest data when a holder was last seen serving
	ServedTerm       uint64     // the term of that holder; 0 = no master ever served
	Confirmers       Confirmers // of that holder
	Tenure           Tenure     // of that holder
	Vacated          bool       // the term before Term was released
	AcknowledgedTerm uint64     // an operator has acknowledged the failovers up to this term
	Voters           int
	Electorate       string // identifies the set of voters; it is only compared, to notice a change
}

// isHeldBy reports whether term is the current term, and node holds it and has not released it.
func (f Fact) isHeldBy(node string, term uint64) bool {
	return f.Term == term && f.Holder == node && !f.Released && term != 0
}

// isHolder reports whether r is from the machine of the holder. A board with a copy of its SD card has the same name,
// but not the writes since the copy was made. If no machine was recorded, the name is all that is known.
func (f Fact) isHolder(r report) bool {
	return r.Node == f.Holder && (f.Machine == 0 || r.Machine == f.Machine)
}

// holderHasServed reports whether the voters have recorded that the holder's present machine has served in the current
// term. If they have recorded no machine (the [Tenure] is zero), only the term is compared.
func (f Fact) holderHasServed() bool {
	return f.ServedTerm == f.Term && (f.Tenure == Tenure{} || f.Tenure.Machine == f.Machine)
}

// supersedes reports whether f is at least as new as known: it has a higher term or, within a term, undoes neither a
// change of the pause nor a release. Raft delivers facts in order, but after a restart it may replay older ones.
func (f Fact) supersedes(known Fact) bool {
	if f.Term != known.Term {
		return f.Term > known.Term
	}
	return f.Epoch >= known.Epoch && (f.Released || !known.Released)
}

func (f Fact) String() string {
	s := fmt.Sprintf("term %d held by %q", f.Term, f.Holder)
	if f.Released {
		s += " (released)"
	}
	if f.Pause != Running {
		s += " " + string(f.Pause)
	}
	return s
}

// Event is something that was observed, Action something to do. Both are closed sets: only
// types of this package implement them.
type (
	Event  interface{ event() }
	Action interface{ action() }
)

// Tick reports nothing but the time.
type Tick struct{}

func (Fact) event() {}
func (Tick) event() {}
