package sim

import (
	"slices"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// row is one write, and the datastore that ends with it. nil is an empty datastore.
type row struct {
	id       int
	revision int64
	before   *row
	lasting  int64 // the revision of the newest lasting write up to this one
}

// lastingHead returns the revision of the datastore's newest lasting write, or 0 if it has none.
func (r *row) lastingHead() int64 {
	if r == nil {
		return 0
	}
	return r.lasting
}

// head returns the revision of the datastore's newest write.
func (r *row) head() int64 {
	if r == nil {
		return 1 // a real datastore is never empty
	}
	return r.revision
}

// has reports whether write is r itself or one of the writes before it, that is, whether the datastore that ends with r
// includes it.
func (r *row) has(write *row) bool {
	for r != nil && r.revision > write.head() {
		r = r.before
	}
	return r == write
}

// Write is what a client did, in real time: it stored ID, and was told which write was the last before it.
type Write struct {
	ID, Before int
	Call, Done int64 // Done is [Never] if no answer came
	Lasting    bool  // false before relevo has taken the first control plane over
}

// store holds the data of a host, with [Config.Writes].
type store struct {
	datastore, datastoreOnDisk *row  // its datastore, and the part that is on the disk
	flushedRevision            int64 // the revision that the gate was last told is on the disk
	replica, replicaOnDisk     *row
	replicaRun                 uint64 // see [lease.Confirmer]
	wentDown                   bool
	asynchronous               bool // it is set not to confirm
	rehearsalFailed            bool // its rehearsal has failed
	newest

	heardRuns        map[uint64]uint64 // by machine, as they reported to this host
	gate             *lease.Gate
	ticksAt          lease.Time // when the next timer of the gate fires; 0 = none runs
	flushing         bool
	flushesWaitUntil time.Duration // until then no flush ends
	gateShut         bool          // the kernel's rule, which outlives the agent
	heldAnswers      []*row        // the answers that wait in the kernel, or in the API's sockets
}

// promise records that an arbiter has said that a term begins with all writes of the term before. It holds only for the
// given run of the new holder.
type promise struct {
	term, run uint64
}

// write has a client write on each running control plane, and repeats at random moments. The client runs on that host,
// so that nothing can cut it off.
func (w *world) write() {
	for _, n := range w.nodes {
		if n.powered && !n.frozen && n.units == up && n.canStoreData() {
			n.takeWrite()
		}
	}
	w.after(w.randomDuration(time.Millisecond, 600*time.Millisecond), w.write)
}

// takeWrite adds a write to the datastore and streams it to the standbys. Its answer waits if the gate is shut.
func (n *node) takeWrite() {
	w := n.w
	r := &row{len(w.result.Writes) + 1, n.datastore.head() + 1, n.datastore, n.datastore.lastingHead()}
	lasting := w.chance(0.5)
	if lasting {
		r.lasting = r.revision
	}
	before := 0
	if n.datastore != nil {
		before = n.datastore.id
	}
	w.result.Writes = append(w.result.Writes, Write{r.id, before, int64(w.now), Never, lasting && w.fact.ServedTerm != 0})
	n.datastore = r
	if w.chance(0.05) {
		n.datastoreOnDisk = r
	}
	n.stream()
	n.heldAnswers = append(n.heldAnswers, r)
	if n.gateShut {
		n.deliverToAgent(n.pid, &event{to: n, do: func() { n.reportHeld(r) }})
	} else {
		n.releaseAnswers(r.id)
	}
}

// reportHeld tells the gate that the kernel holds the API's answers up to the one for the write r, and which revisions
// the datastore has now. If a lasting write is not on this host's disk yet, it starts a flush, since the gate waits for
// that.
func (n *node) reportHeld(r *row) {
	n.stepGate(lease.Held{Packet: uint32(r.id), Revision: n.datastore.head(), Lasting: n.datastore.lastingHead()})
	if n.datastore.lastingHead() > n.flushedRevision {
		n.flushDatastore()
	}
}

// releaseAnswers lets the answers for all writes up to id pass the gate. If the kernel fence is open, these and all
// that it has dropped before reach their clients, and the writes count as acknowledged.
func (n *node) releaseAnswers(id int) {
	for len(n.heldAnswers) > 0 && n.heldAnswers[0].id <= id {
		n.fencedAnswers = append(n.fencedAnswers, n.heldAnswers[0])
		n.heldAnswers = n.heldAnswers[1:]
	}
	for len(n.fencedAnswers) > 0 && n.fenceOpen() {
		r := n.fencedAnswers[0]
		n.fencedAnswers = n.fencedAnswers[1:]
		n.w.result.Writes[r.id-1].Done = int64(n.w.now)
		n.w.lastAnswered[n.datastoreTerm] = r
		if write := n.w.result.Writes[r.id-1]; write.Lasting && time.Duration(write.Done-write.Call) >= lease.StoreWithin {
			n.w.lastDelayedWrite = r
		}
		n.w.checkPromise(n.datastoreTerm)
	}
}

// checkPromise records a violation if the term after the given one began without a write that was acknowledged in it,
// although the arbiter had said that the failover loses none. A schedule in which the spare board has served with a
// copied SD card is exempt.
func (w *world) checkPromise(term uint64) {
	if begun, ok := w.losslessStarts[term+1]; ok && !begun.has(w.lastAnswered[term]) && (w.spareBoard == nil || !w.spareBoard.served) {
		w.violate("write %d was acknowledged in term %d and is lost, although the arbiter said that none is", w.lastAnswered[term].id, term)
	}
}

// powerCutJump is by how much the revisions jump after a power cut, so that none is given out twice.
const powerCutJump = 1 << 12

// install plays the step of a takeover that makes the replica the datastore, unless the host's own datastore is the
// newest. If the arbiter has said that this failover loses no write, it checks that.
func (n *node) install(term uint64) {
	servedTerm := n.raft.applied.ServedTerm
	datastoreIsOutdated := n.datastoreTerm < servedTerm || (n.datastoreTerm == 0 && servedTerm > 0)
	if n.datastoreTerm != term && datastoreIsOutdated {
		n.datastore = n.replica
		n.replica = nil
		n.replicaOnDisk = nil
	}
	if n.datastoreTerm <= servedTerm {
		n.inherited = n.datastore
	}
	promisedLossless := n.w.losslessPromises[n.name] == promise{term, n.store.replicaRun}
	if n.datastoreTerm != term && promisedLossless && !n.wentDown {
		n.w.losslessStarts[term] = n.datastore
		n.w.result.Lossless++
		n.w.checkPromise(term - 1)
	}
	if !n.datastore.has(n.w.lastAnswered[term]) { // this host went down and nobody could follow, so no change of master lost these writes
		n.w.lastAnswered[term] = n.datastore
	}
	if r := n.datastore; n.wentDown && r != nil {
		n.datastore = &row{r.id, r.revision + powerCutJump, r, r.lasting}
	}
	n.datastoreOnDisk = n.datastore
	n.wentDown = false
}

// stream sends the master's datastore to the standbys.
func (n *node) stream() {
	if !n.agentUp || n.agentStopped || !n.disk.readable() {
		return
	}
	data := n.datastore
	term := n.datastoreTerm
	answered := n.gate.Answered()
	for _, m := range n.w.nodes {
		lags := m.asynchronous && n.w.cfg.Lagging
		if m != n && m.candidate && !lags && m.passesFirewall(n, overHTTP) {
			n.w.send(n, m, func() {
				if m.raft.applied.Term == term && m.phase() == lease.Standby && m.canStoreData() && !m.replica.has(data) {
					m.updateReplica(n, data, answered)
				}
			})
		}
	}
}

// updateReplica updates this standby's replica in memory to data, the datastore of master, and confirms that unless
// replication is asynchronous. A full copy goes to the disk at once, and other updates only now and then. answered is
// what the master's gate said of its answers when it sent data.
func (n *node) updateReplica(master *node, data *row, answered int64) {
	if !data.has(n.replica) { // the replica has diverged, so the standby makes a full copy
		n.newRun()
		n.replicaOnDisk = data
	}
	if n.replica != data {
		n.answeredWith[data] = answered
	}
	n.replica = data
	if n.w.chance(0.05) || n.replicaTerm != master.datastoreTerm {
		n.replicaOnDisk = data
	}
	n.replicaTerm = master.datastoreTerm
	if !n.asynchronous && !n.w.cfg.Asynchronous {
		n.confirmTo(master, master.datastoreTerm)
	}
}

// confirmTo tells the master of term which revision this standby's replica has in memory, and which on its disk. If a
// lasting write is not on the disk yet, it flushes the replica and then tells the master again.
func (n *node) confirmTo(master *node, term uint64) {
	offered := lease.Offered{Node: n.name, Run: n.store.replicaRun, Revision: n.replica.head()}
	stored := lease.Stored{Confirmer: n.asStorer(), Revision: n.replica.head()}
	if data := n.replica; data.lastingHead() > n.replicaOnDisk.lastingHead() {
		stored.Revision = n.replicaOnDisk.head()
		n.flush(func() {
			if n.replica.has(data) && n.replicaTerm == term && n.phase() == lease.Standby {
				n.replicaOnDisk = newer(n.replicaOnDisk, data)
				n.confirmTo(master, term)
			}
		})
	}
	if n.unfit {
		return
	}
	n.w.send(n, master, func() {
		if master.datastoreTerm == term {
			master.stepGate(stored)
			master.stepGate(offered)
		}
	})
}

// newRun gives the replica a new run ID, which tells the gate that the replica may have lost what it had confirmed.
func (n *node) newRun() {
	n.w.lastRun++
	n.store.replicaRun = n.w.lastRun
}

// startGate creates the Gate of a new agent. The replica falls back to what is on the disk, and the kernel's rule stays
// as the last agent left it.
func (n *node) startGate() {
	n.newRun()
	if n.answeredWith == nil {
		n.answeredWith = map[*row]int64{}
	}
	n.replica = n.replicaOnDisk
	n.ticksAt = 0
	n.flushing = false
	n.outdated = nil
	n.toldAt = 0
	n.gate = lease.NewGate(n.gateShut, n.store.replicaRun<<32) // each process has its own range of IDs
	n.tellDuty()
}

// tellDuty passes the Holder's view to the Gate, with the facts that package synchronous adds.
func (n *node) tellDuty() {
	d := n.holder.Duty()
	d.Wanted = !n.w.cfg.Asynchronous
	d.Installed = n.datastoreTerm == d.Term && n.raft.applied.ServedTerm != 0
	d.Expects = slices.ContainsFunc(n.w.nodes, func(m *node) bool { return m != n && m.candidate && m.agentUp && !m.asynchronous && !m.unfit })
	n.stepGate(d)
}

// stepGate passes an event to the Gate, carries out its actions, and sets a timer for its next deadline.
func (n *node) stepGate(ev lease.Event) {
	if n.gate == nil {
		return
	}
	for _, a := range n.gate.Step(n.clock(), ev) {
		n.doGateAction(a)
	}
	if n.w.cfg.SlowStandby && len(n.gate.SlowStandbys()) > 0 {
		n.w.result.GaveWay = true
	}
	if at := n.gate.Wake(); at != lease.Forever && (n.ticksAt == 0 || at < n.ticksAt) {
		n.ticksAt = max(at, 1)
		n.afterLocal(max(at-n.clock(), 20*time.Millisecond), func() {
			if n.ticksAt == max(at, 1) {
				n.ticksAt = 0
				n.stepGate(lease.Tick{})
			}
		})
	}
}

// doGateAction carries out what the Gate of a host has decided.
func (n *node) doGateAction(a lease.Action) {
	w := n.w
	switch a := a.(type) {
	case lease.Shut:
		w.trace("%s shuts its gate", n.name)
		n.gateShut = true
		n.readQueue(a.N)
	case lease.Open:
		w.trace("%s opens its gate", n.name)
		n.gateShut = false
		if a.Stopped {
			n.heldAnswers = nil
		}
		n.releaseAnswers(len(w.result.Writes))
	case lease.Announce:
		n.afterLocal(0, func() { n.stepHolder(lease.Answering(a)) })
	case lease.Pass:
		n.releaseAnswers(int(a.Packet))
		n.tellVoters()
	case lease.AskConfirmers:
		to := w.leaderOf(n)
		pid := n.pid
		if to == nil || !n.passesFirewall(to, overHTTP) {
			return
		}
		unproven := n.disk.fault != diskSound
		w.send(n, to, func() {
			to.stepArbiter(lease.ConfirmersAsked{
				From:     n.name,
				Machine:  n.machine(),
				Term:     a.Term,
				Base:     a.Base,
				Set:      a.Set,
				Unproven: unproven,
			})
			to.afterLocal(w.randomDuration(0, 30*time.Millisecond), func() {
				f := to.raft.applied
				w.send(to, n, func() {
					if n.pid == pid {
						n.stepGate(lease.Recorded{Term: f.ServedTerm, ID: f.Confirmers.ID})
					}
				})
			})
		})
	}
}

// readQueue plays the agent's start of reading the kernel's queue of held packets, after the [lease.Shut] with the
// number shut. It tells the gate that the rule is in force and which answers wait, and flushes the datastore. It waits
// until the units have been started, because the datastore cannot be read before.
func (n *node) readQueue(shut uint64) {
	n.afterLocal(n.w.randomDuration(0, 20*time.Millisecond), func() {
		switch {
		case !n.gateShut:
		case n.units == down:
			n.afterLocal(100*time.Millisecond, func() { n.readQueue(shut) })
		default:
			n.stepGate(lease.IsShut{N: shut, Revision: n.datastore.head()})
			if k := len(n.heldAnswers); k > 0 {
				n.reportHeld(n.heldAnswers[k-1])
			}
			n.flushDatastore()
		}
	})
}

// hasConfirmingStandby reports whether a master has a standby that confirms its writes.
func (w *world) hasConfirmingStandby() bool {
	return slices.ContainsFunc(w.nodes, func(n *node) bool { return n.agentUp && n.gate != nil && len(n.gate.Confirmers()) > 0 })
}

// holdsAnswersTooLong reports whether a master has held an answer back for more than 6 s, which is longer than the loss
// of a standby explains.
func (w *world) holdsAnswersTooLong() bool {
	return slices.ContainsFunc(w.nodes, func(n *node) bool {
		return n.units == up && len(n.heldAnswers) > 0 && w.now-time.Duration(w.result.Writes[n.heldAnswers[0].id-1].Call) > 6*time.Second
	})
}
