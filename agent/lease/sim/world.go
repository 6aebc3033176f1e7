// Package sim plays whole clusters against the rules of package lease. The Holders and Arbiters
// are the real ones. Networks, clocks, processes, units, systemd with its fence, and a small
// Raft are simulated.
//
// In goes a [Config] with one seed, out comes a [Result] with the first rule that was broken,
// if any. Nothing runs in parallel, waits, or touches the machine: a minute of cluster time
// takes about half a millisecond, and a seed always gives the same schedule.
package sim

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// Config describes one schedule.
type Config struct {
	Seed   uint64
	Length time.Duration // how long faults happen; a quiet time follows
	Faults int           // how many faults happen; <0 = the seed decides
	TTL    time.Duration // 0 = the seed decides
	Loss   float64       // message loss during the whole schedule
	// Protections outside of package lease that can be switched off (negative controls).
	NoWatch         bool          // no lease watch stops the units
	WatchAfterExit  bool          // it starts only when the agent has exited
	NoKernelFence   bool          // the kernel does not end the lease
	NoExecCondition bool          // units start without a lease
	NoStartMargin   bool          // units start until the last moment of a lease
	NoConfirm       bool          // the arbiter acknowledges without asking a quorum
	LyingFence      bool          // the fence device confirms that a host is off although it runs
	NoMemory        bool          // a host votes with an older copy of its vote
	NoCatchUp       bool          // a voter pledges before it has applied its log
	NoPledges       bool          // no voter gives pledges, so only an arbiter renews a lease
	NoSilentWait    bool          // a control plane stops when its lease ends, instead of waiting in silence
	NoReserve       bool          // a voter with a full disk can store nothing
	Only            []string      // the faults to choose from, by name; none = all
	Clients         bool          // clients observe the cluster, see Result.Ops and Result.Views
	Writes          bool          // clients write, and the copy is synchronous, see Result.Writes
	Asynchronous    bool          // with Writes: no standby confirms them
	Lagging         bool          // with Writes: a standby that does not confirm gets them only once in a renewal
	SlowStandby     bool          // with Writes: n2 has a round trip of 0.2 s, and n3 confirms writes too
	Punctual        bool          // no message is stuck for seconds, unless a fault says so
	RealVoters      bool          // they hold a pre-vote, are never eager, and always pledge to their own host
	Disks           bool          // disks fail while their hosts live on
	Cards           bool          // with Writes: cards are busy, and all standbys confirm
	Unfit           bool          // with Cards: standbys become unfit, a host dies, the master gets an old image
	Handicaps       bool          // hosts get firewalls and full disks
	Lasting         bool          // failed disks and handicaps are never repaired
	Calm            time.Duration // no fault happens for so long at the beginning
	Blind           bool          // the simulator does not check its own invariants
	Trace           func(string)
	Smaller         // set by [Shrink]
}

// Result tells what happened in one schedule.
type Result struct {
	Violation  string // the broken rule; "" = none
	Unsafe     bool   // it is a rule of safety, not of liveness
	Failovers  int
	Fenced     int           // hosts that the fence switched off
	Pledged    int           // renewals by pledges
	Resumed    int           // silent control planes that got their lease back
	Stops      int           // of a control plane, by its agent
	Exposure   time.Duration // the longest time for which a thawed host ran, unheard, beside the new master
	Steps      int
	Faults     []string
	Planned    int // the number of faults that the seed planned
	Hosts      int
	Ops        []Op   // what clients saw of (term, holder)
	Views      []View // what each host showed locally
	Writes     []Write
	Lossless   int   // terms for which the arbiter promised that no write is lost
	Lost       []int // acknowledged lasting writes that the master lacks in the end
	Misled     bool  // at a power cut or a promotion, the voters listed a storer whose disk lacked an answered write
	Silent     bool  // the master held answers back for long in the end
	MasterOwed bool  // in the end a host had data with which it had to become the master by itself
	Protected  bool  // a standby confirmed writes in the end
	GaveWay    bool  // with SlowStandby: a slow standby was left out of the confirmer set

	FailedAt time.Duration // when the last disk failed, or the fault after a lasting handicap came
	Role     string        // of the host with that handicap
}

// event happens at some time: do runs, in the agent's process of a node if to is set.
//
// Most events are the messages that hosts send all the time. They carry what do would have to
// remember, so that nothing is allocated for each of them.
type event struct {
	do  func()
	to  *node
	pid int // the process that it is meant for; anyPID = the one that runs then

	handle  func(to, from *node, e *message)
	from    *node
	message *message
}

// anyPID delivers an event to whichever process runs at that time.
const anyPID = -1

// due tells when the event at a place in world.events happens.
type due struct {
	at    time.Duration
	place int
}

// world is one simulated cluster. now is the real time, which no host can see.
type world struct {
	cfg     Config
	rng     dice
	timings lease.Timings
	now     time.Duration
	queue   []due // sorted; the next event is the last one
	nodes   []*node
	// initialVoters are the hosts that vote from the beginning. No other host ever votes.
	initialVoters hostSet
	links         [][]link
	// events holds the events that wait; free holds the places that can be used again.
	events     []event
	free       []int
	renewalIDs uint64 // the number of renewals, of all hosts
	result     Result

	clientDice dice  // separate, so that observing clients change nothing
	ops        []*Op // nil = it was surely refused
	spareBoard *node // a board outside of the cluster, for the fault "copied card"; nil = there is none
	hasFence   bool  // there is a fence device
	fenceDice  dice  // separate, like clientDice
	shorter    uint  // the fault that begins now lasts 1/2^shorter of its time

	lastRun          uint64             // see [lease.Confirmer]
	lastAnswered     map[uint64]*row    // the last write that was acknowledged, by term
	losslessPromises map[string]promise // by the host that is to get the term
	holders          map[uint64]string  // by term
	chosenRuns       map[uint64]uint64  // by term
	lastDelayedWrite *row               // the last lasting write whose answer took so long that the gate may have given up on a disk
	losslessStarts   map[uint64]*row    // the datastore with which a term with a promise began, by term

	lastTerm    uint64
	committed   int        // the length of the longest log that a host has applied
	fact        lease.Fact // the state after it
	faultsEnded bool       // the faults have ended
	settled     int        // see countSettled
}

type link struct {
	down bool
	loss float64
	slow time.Duration
}

// after runs f after d of real time, outside of any host.
func (w *world) after(d time.Duration, f func()) { w.schedule(d, &event{do: f}) }

// schedule queues an event for d of real time from now.
func (w *world) schedule(d time.Duration, e *event) {
	place := len(w.events)
	if k := len(w.free) - 1; k >= 0 {
		place = w.free[k]
		w.free = w.free[:k]
		w.events[place] = *e
	} else {
		w.events = append(w.events, *e)
	}
	// The queue is sorted with the next event last. A new event is usually due before nearly all others, so it is
	// inserted from the end. Events of the same moment run in the order in which they were scheduled.
	x := due{w.now + max(d, 0), place}
	w.queue = append(w.queue, x)
	i := len(w.queue) - 1
	for ; i > 0 && w.queue[i-1].at <= x.at; i-- {
		w.queue[i] = w.queue[i-1]
	}
	w.queue[i] = x
}

// next removes the earliest event from the queue, copies it into e, and returns its time.
func (w *world) next(e *event) time.Duration {
	k := len(w.queue) - 1
	first := w.queue[k]
	w.queue = w.queue[:k]
	w.free = append(w.free, first.place)
	*e = w.events[first.place]
	return first.at
}

// deliver runs the event, in the process that it is meant for.
func (e *event) deliver() {
	switch {
	case e.to == nil:
		e.do()
	case e.pid != anyPID:
		e.to.deliverToAgent(e.pid, e)
	case e.to.powered:
		e.to.deliverToAgent(e.to.pid, e)
	}
}

// run calls the event's handler with its message, or else its function.
func (e *event) run() {
	if e.handle != nil {
		e.handle(e.to, e.from, e.message)
		return
	}
	e.do()
}

// dice is a source of random numbers. It draws a Float64, the most frequent one, without an
// interface in between.
type dice struct {
	*rand.Rand
	pcg *rand.PCG
}

func newDice(seed, which uint64) dice {
	pcg := rand.NewPCG(seed, which)
	return dice{rand.New(pcg), pcg}
}

// Float64 returns a random number in [0, 1): the same as [rand.Rand.Float64] would, but faster.
func (d dice) Float64() float64 { return float64(d.pcg.Uint64()<<11>>11) / (1 << 53) }

// randomDuration returns a random duration; small ones are more frequent.
func (w *world) randomDuration(lo, hi time.Duration) time.Duration {
	f := w.rng.Float64()
	return lo + time.Duration(f*f*float64(hi-lo))
}

func (w *world) chance(p float64) bool { return w.rng.Float64() < p }

func (w *world) trace(format string, args ...any) {
	if w.cfg.Trace != nil {
		w.cfg.Trace(fmt.Sprintf("%10.3fs  ", w.now.Seconds()) + fmt.Sprintf(format, args...))
	}
}

// violate records that a rule of safety is broken. Only the first violation of a schedule is kept.
func (w *world) violate(format string, args ...any) {
	if w.result.Violation == "" && !w.cfg.Blind {
		w.result.Unsafe = true
		w.result.Violation = fmt.Sprintf("at %.3fs: ", w.now.Seconds()) + fmt.Sprintf(format, args...)
		w.trace("VIOLATION %s", w.result.Violation)
	}
}

// send runs f on node to after the network has delivered it: late, twice, or never. Messages
// between two hosts overtake each other.
func (w *world) send(from, to *node, f func()) {
	w.deliver(&event{do: f, from: from, to: to, pid: anyPID})
}

// sendMessage is send for the messages that hosts send all the time.
func (w *world) sendMessage(from, to *node, handle func(to, from *node, e *message), msg *message) {
	w.deliver(&event{
		handle:  handle,
		message: msg,
		from:    from,
		to:      to,
		pid:     anyPID,
	})
}

// deliver plays the network: it schedules an event after a random delay, twice, or not at all.
func (w *world) deliver(e *event) {
	from := e.from
	to := e.to
	if from == to {
		w.schedule(50*time.Microsecond, e)
		return
	}
	l := &w.links[from.id][to.id]
	copies := 1
	if w.chance(0.01) {
		copies = 2
	}
	for range copies {
		delay := 200*time.Microsecond + w.randomDuration(0, 3*time.Millisecond) + w.randomDuration(0, l.slow)
		if w.cfg.SlowStandby && (from.id == 1 || to.id == 1) {
			delay += 100 * time.Millisecond
		}
		// TCP sends a lost packet again after 200, 400 and 800 ms. After that the call has
		// timed out.
		resendAfter := 200 * time.Millisecond
		for resendAfter < 1600*time.Millisecond && w.chance(w.cfg.Loss+l.loss) {
			delay += resendAfter
			resendAfter *= 2
		}
		if l.down || resendAfter >= 1600*time.Millisecond {
			continue
		}
		if w.chance(0.002) && !w.cfg.Punctual {
			delay += w.randomDuration(0, 4*time.Second) // a retransmission, or a switch that is stuck
		}
		w.schedule(delay, e)
	}
}

// checkOneControlPlane records a violation if two control planes run at the same real time. It is called after every
// change of a unit. It leaves out hosts that cannot stop their units, or may let them wait while the kernel silences
// them. If one of the hosts has just thawed from a freeze, the overlap is unavoidable, and is only recorded in
// [Result.Exposure].
func (w *world) checkOneControlPlane() {
	w.checkOneAnswers()
	var live []int
	exposed := time.Duration(-1)
	for _, n := range w.nodes {
		if n.powered && !n.frozen && !n.stalled() && n.units != down && !n.waitsInSilence() {
			live = append(live, n.id)
			if n.thawedAt >= 0 && w.now-n.thawedAt < thawBound {
				exposed = max(exposed, w.now-n.thawedAt)
			}
		}
	}
	if len(live) < 2 {
		return
	}
	if exposed >= 0 {
		w.result.Exposure = max(w.result.Exposure, exposed)
		return
	}
	var b strings.Builder
	for _, i := range live {
		n := w.nodes[i]
		fmt.Fprintf(&b, " %s(%v, term %d, %v)", n.name, n.units, n.leaseFile.Term, n.phase())
	}
	w.violate("%d live control planes:%s", len(live), b.String())
}

// thawBound limits how long a host that was frozen past its lease runs before its own timers
// stop it. This time is measured and not forbidden: no software on that host could do better,
// and the hardware watchdog resets it after 15 s.
const thawBound = 500 * time.Millisecond
