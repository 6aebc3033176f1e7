package sim

import (
	"time"

	"relevo.dev/relevo/agent/lease"
)

type unitState int

const (
	down unitState = iota
	starting
	up
	stopping
)

func (u unitState) String() string { return [...]string{"down", "starting", "up", "stopping"}[u] }

// node is one host: its clock, its agent, its units, and the part of PID 1.
type node struct {
	w    *world
	id   int
	name string

	// The host.
	skew          time.Duration // its clock = skew + real × (1 + ppm/1e6)
	ppm           int64
	powered       bool
	frozen        bool          // nothing on the host runs, but time goes on
	frozenTo      time.Duration // when it thaws, in real time
	thawedAt      time.Duration // when it last thawed, in real time; <0 = never
	candidate     bool
	diskWiped     bool
	oldCard       *card  // the image of the SD card that the next start finds; nil = the card as it is
	voteSuspended bool   // it forgot its vote, and the others have not renewed it
	promisedTerm  uint64 // while suspended: the raft term that it had reached before
	promisedIndex int    // while suspended: the commit index that it has to reach before it may vote again

	// The agent's process.
	pid          int // grows when the process ends, which voids the events that were meant for it
	agentUp      bool
	loopTimer    func()  // n.loop, allocated once
	agentStopped bool    // SIGSTOP
	deferred     []event // the events that arrived while the process was stopped or frozen

	// The lease file in /run, and the units.
	leaseFile       lease.Lease
	persistedFact   lease.Fact // the newest fact on this host's disk
	units           unitState
	served          bool // its units have run at least once
	unitsGeneration int  // grows with each change of units, which voids their timers; the high bits are the bootID
	stubborn        bool // units ignore SIGTERM

	layers
	handicaps
	store
	holder    *lease.Holder
	arbiter   *lease.Arbiter
	raft      raft
	appliedTo int
	votedBy   map[int]bool
	votesFor  uint64

	lastCommandAtStart int           // the entries of the log that this process has to apply before it pledges
	snapshot           int           // the next process begins with the state after so many entries
	heardLeader        lease.Time    // when the leader's last message came
	votesStalledTo     time.Duration // in real time: until then raft waits for the disk
	releaseLate        time.Duration // the next release takes so long, and its sender is killed
	announcesRestart   bool          // the renewals announce a restart
	toldDiskFailed     bool          // to the holder

	lastReport        lease.CandidateReport // what it last reported
	lastReportMessage *message              // the message for it, allocated once
	renewalAnswers    map[uint64]func(*lease.Ack)
	job               int           // the takeover or stop under way; a change cuts it off
	datastoreTerm     uint64        // on disk: the term that the host's own datastore belongs to
	replicaTerm       uint64        // on disk: the term that the standby's copy belongs to; 0 = there is none
	freshAt           time.Duration // when the copy was last complete, on the own clock; <0 = not since boot
	watchdogAt        time.Duration // when the watchdog of PID 1 runs out, in real time
}

// machine returns the ID of the host's hardware, which is never 0.
func (n *node) machine() uint64 { return uint64(n.id) + 1 }

// clock returns the host's CLOCK_BOOTTIME, which has its own offset and speed.
func (n *node) clock() lease.Time { return n.skew + n.w.now + n.w.now*time.Duration(n.ppm)/1_000_000 }

// realDuration converts a duration on the node's clock to real time.
func (n *node) realDuration(d time.Duration) time.Duration {
	return d - d*time.Duration(n.ppm)/1_000_000
}

// deliverToAgent delivers an event to the agent's process with the given ID. The event is dropped if that process has
// ended, and deferred while it is stopped or frozen.
func (n *node) deliverToAgent(pid int, e *event) {
	switch {
	case !n.powered || !n.agentUp || n.pid != pid:
	case n.agentStopped || n.frozen:
		n.deferred = append(n.deferred, *e)
	default:
		e.run()
	}
}

// afterLocal runs f in the agent's process after d on the node's clock.
func (n *node) afterLocal(d time.Duration, f func()) {
	n.w.schedule(n.realDuration(d)+n.w.randomDuration(0, 2*time.Millisecond), &event{do: f, to: n, pid: n.pid})
}

// resume delivers the events that were deferred while the process was stopped or frozen.
func (n *node) resume() {
	events := n.deferred
	n.deferred = nil
	// The buffers of different connections are read in any order.
	n.w.rng.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
	for i, e := range events {
		e.pid = n.pid
		n.w.schedule(time.Duration(i)*50*time.Microsecond, &e)
	}
}

// phase returns the phase of the host's Holder, or Standby if it has none.
func (n *node) phase() lease.Phase {
	if n.holder == nil {
		return lease.Standby
	}
	return n.holder.Phase()
}

// startAgent starts the agent's process, as systemd does. The process keeps only what is on the disk and in /run, and
// gets a new Arbiter, Holder and Gate.
func (n *node) startAgent() {
	if !n.powered || n.agentUp || n.disk.fault != diskSound {
		return
	}
	n.toldDiskFailed = false
	n.w.trace("%s agent starts", n.name)
	if n.oldCard != nil {
		if n.w.mayForget(n) {
			n.w.trace("%s has an older card", n.name)
			n.forgetVote(*n.oldCard)
		}
		n.oldCard = nil
	}
	n.pid++
	n.agentUp = true
	n.agentStopped = false
	n.deferred = nil
	n.renewalAnswers = map[uint64]func(*lease.Ack){}
	n.job = n.job + 1
	n.freshAt = -1
	n.raft = raft{
		term:   n.raft.term,
		voted:  n.raft.voted,
		log:    n.raft.log,
		leader: -1,
		tick:   n.tickRaft,
	}
	n.loopTimer = n.loop
	n.heardRuns = map[uint64]uint64{}
	n.appliedTo = 0
	n.votedBy = nil
	n.lastCommandAtStart = lastCommand(n.raft.log)
	n.announcesRestart = false
	n.arbiter = lease.NewArbiter(n.name, n.w.timings, lease.Policy{MaxLag: 10 * time.Second, MaxFailovers: lease.Unlimited, Fence: n.w.hasFence})
	n.arbiter.Step(n.clock(), lease.Fact{Electorate: n.voters().String()})
	if n.candidate {
		n.holder = lease.NewHolder(n.name, n.w.timings, n.leaseFile, n.units != down)
	}
	if n.candidate && n.w.cfg.Writes {
		n.startGate()
	}
	if n.persistedFact.Term > 0 {
		n.stepHolder(n.persistedFact)
	}
	if n.snapshot > 0 && n.snapshot <= len(n.raft.log) {
		n.raft.commit = n.snapshot
		n.apply()
	}
	n.snapshot = 0
	n.resetElection()
	n.tickRaft()
	n.loop()
	n.feedWatchdog()
	n.watchdog(n.pid)
	n.unreachable = false
	if n.w.cfg.Handicaps {
		n.afterLocal(recheck, n.checkReach)
	}
}

// feedWatchdog is the agent's sign of life for the watchdog of PID 1. Each one sets the next limit
// (see lease.Holder.Watchdog): an agent that hangs must be found while its lease lasts.
func (n *node) feedWatchdog() {
	d := n.w.timings.TTL / 3
	if n.holder != nil {
		d = n.holder.Watchdog(n.clock())
	}
	n.watchdogAt = n.w.now + n.realDuration(d)
}

// watchdog plays the watchdog of systemd: it kills the agent's process with the given ID if that does not call
// feedWatchdog in time. Its timer is up to 250 ms late, and the abort before the kill takes up to 300 ms.
func (n *node) watchdog(pid int) {
	armedFor := time.Duration(0)
	var arm func()
	check := func() {
		switch {
		case !n.agentUp || n.pid != pid:
		case n.watchdogAt != armedFor:
			arm()
		default:
			n.w.trace("%s watchdog kills the agent", n.name)
			n.endAgent(true)
		}
	}
	onTimer := func() { n.onHost(check) }
	arm = func() {
		armedFor = n.watchdogAt
		n.w.after(n.watchdogAt-n.w.now+n.w.randomDuration(0, 550*time.Millisecond), onTimer)
	}
	arm()
}

// endAgent ends the agent's process for any reason. Once it has exited, systemd runs `relevo fence` and, if restart is
// set, starts a new agent.
func (n *node) endAgent(restart bool) {
	if !n.agentUp {
		return
	}
	n.agentUp = false
	n.deferred = nil
	n.pid++
	n.job++
	boot := n.bootID()
	exit := max(0, n.exitAt-n.w.now)
	n.w.after(exit+n.w.randomDuration(5*time.Millisecond, 300*time.Millisecond), func() {
		if n.powered && n.bootID() == boot && !n.agentUp {
			n.onHost(n.afterExit)
		}
	})
	if restart {
		n.w.after(exit+n.w.randomDuration(300*time.Millisecond, 3*time.Second), func() {
			if n.bootID() == boot {
				n.onHost(n.startAgent)
			}
		})
	}
}

// loop is the agent's main loop. It steps the Arbiter and the Holder whenever one of them asks for it, and at least
// once per renewal.
func (n *node) loop() {
	now := n.clock()
	n.stepArbiter(lease.Tick{})
	at := min(now+n.w.timings.RenewInterval(), n.arbiter.Wake(now))
	if n.holder != nil {
		n.stepHolder(lease.Tick{})
		n.observeDisk()
		at = min(at, n.holder.Wake(now))
		n.sendReport()
	}
	n.afterLocal(max(at-now, 20*time.Millisecond), n.loopTimer)
}

// stepHolder passes an event to the Holder and carries out its actions, as package mastership does. It also tells the
// Holder if the lease file was extended too late, and the gate its new duty.
func (n *node) stepHolder(ev lease.Event) {
	if n.holder == nil {
		return
	}
	oldDeadline := n.leaseFile.Deadline
	now := n.clock()
	step := func(ev lease.Event) {
		for _, a := range n.holder.Step(now, ev) {
			n.doHolderAction(a)
		}
	}
	n.holder.SetFenced(n.mayWaitSilenced)
	step(ev)
	stopWasDue := oldDeadline != 0 && now >= oldDeadline-n.w.timings.StopBefore()
	if stopWasDue && n.holder.MayStart() && n.holder.Deadline() > oldDeadline {
		step(lease.NotedLate{})
	}
	if n.gate != nil {
		n.tellDuty()
	}
	n.feedWatchdog()
}

// stepArbiter passes an event to the Arbiter and carries out its actions.
func (n *node) stepArbiter(ev lease.Event) {
	n.w.result.Steps++
	n.feedWatchdog()
	for _, a := range n.arbiter.Step(n.clock(), ev) {
		n.doArbiterAction(a)
	}
}

// onFact passes a committed state to the Arbiter and the Holder, and stores it on the disk if the term or its holder
// has changed.
func (n *node) onFact(f lease.Fact) {
	if f.Term != n.persistedFact.Term || f.Holder != n.persistedFact.Holder || f.Released != n.persistedFact.Released {
		n.persistedFact = f
	}
	n.stepArbiter(f)
	n.stepHolder(f)
}

// doHolderAction carries out what the Holder of a host has decided.
func (n *node) doHolderAction(a lease.Action) {
	w := n.w
	switch a := a.(type) {
	case lease.SendRenewal:
		n.renew(w.leaderOf(n), a)
	case lease.AskPledges:
		n.askPledges(a)
	case lease.SetLease:
		n.setLease(lease.Lease(a))
	case lease.ClearLease:
		n.setLease(lease.Lease{})
	case lease.Promote:
		w.trace("%s promotes itself for term %d", n.name, a.Term)
		n.job++
		if a.Late {
			n.watch = 0
		}
		if !w.cfg.WatchAfterExit {
			n.startWatch()
		}
		n.promote(n.job, a.Term, 0)
	case lease.Demote:
		w.trace("%s demotes itself, term %d: %s", n.name, a.Term, a.Why)
		n.job++
		n.mayWaitSilenced = false
		w.result.Stops++
		job := n.job
		n.stopUnits()
		n.waitDown(job)
	case lease.Kill:
		w.trace("%s kills its units, term %d: %s", n.name, a.Term, a.Why)
		n.killUnits()
	case lease.Release:
		n.askArbiter(w.leaderOf(n), lease.SendRenewal{Term: a.Term, Epoch: n.holder.Fact().Epoch}, func(to *node, ack lease.Ack) {
			send := func() {
				w.send(n, to, func() {
					to.stepArbiter(lease.ReleaseAsked{
						From:      n.name,
						Machine:   n.machine(),
						Term:      a.Term,
						Receipt:   ack.ID,
						Why:       a.Why,
						To:        a.To,
						Automatic: a.Automatic,
					})
				})
			}
			switch late := n.releaseLate; {
			case ack.ID == 0:
			case late > 0: // the fault "late release": the release arrives after its sender has died
				n.releaseLate = 0
				n.endAgent(true)
				w.after(late, func() {
					send()
					w.isolate(n, w.timings.TTL) // otherwise its next process hears of the release at once
				})
			default:
				send()
			}
		})
	}
}

// promote plays the takeover for term, from the given step on. Each step takes a random time. job numbers this
// takeover: it ends silently once a newer takeover or stop has begun on this host.
func (n *node) promote(job int, term uint64, step int) {
	const (
		stepVerify = iota
		_          // the old data is set aside
		_          // the replica is copied
		stepInstall
		stepStartUnits
		stepAwaitReady
		stepDone
	)
	n.afterLocal(n.w.randomDuration(time.Millisecond, 400*time.Millisecond), func() {
		if n.job != job {
			return
		}
		switch {
		case n.w.chance(0.002) && !n.w.faultsEnded && n.w.cfg.Faults != 0 && n.w.cfg.Faults != 1: // a failed promotion counts as a fault
			n.stepHolder(lease.Promoted{Term: term, Err: errSim})
			return
		case n.disk.fault != diskSound:
			n.promote(job, term, step)
			return
		case step == stepVerify && n.forfeits(term):
			n.stepHolder(lease.StepDown{Term: term, Why: "it has restarted", Automatic: true})
			return
		case step == stepVerify && n.givesPrecedence(term):
			return
		case step == stepInstall:
			if n.gate != nil {
				n.install(term)
			}
			n.datastoreTerm = term
			n.replicaTerm = 0
		case step == stepStartUnits:
			if n.gate != nil {
				n.tellDuty()
			}
			n.startUnits()
			if n.units == down { // refused, because the lease is nearly over: try again until it is renewed or lost
				n.promote(job, term, step)
				return
			}
		case step == stepAwaitReady && n.units != up:
			n.promote(job, term, step) // not ready yet
			return
		case step == stepDone:
			n.stepHolder(lease.Promoted{Term: term})
			if n.holder.MayStart() && n.fenceCoversAPI() {
				n.mayWaitSilenced = true
				n.wasAllowedToWait = true
			}
			return
		}
		n.promote(job, term, step+1)
	})
}

// waitDown tells the Holder when the units have stopped, unless a newer job has begun.
func (n *node) waitDown(job int) {
	n.afterLocal(20*time.Millisecond, func() {
		switch {
		case n.job != job:
		case n.units == down:
			n.stepHolder(lease.Units{Active: false})
		default:
			n.waitDown(job)
		}
	})
}
