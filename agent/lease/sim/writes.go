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

// has reports whether the datastore r includes write.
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
	own, ownSaved   *row  // its datastore, and the part that is on the disk
	ownFlushed      int64 // the revision that the gate was last told is on the disk
	copy, copySaved *row
	run             uint64 // see [lease.Confirmer]
	wentDown        bool
	asynchronous    bool // it is set not to confirm
	doubt           bool // its rehearsal has failed

	heardRuns  map[uint64]uint64 // by machine, as they reported to this host
	gate       *lease.Gate
	ticksAt    lease.Time // when the next timer of the gate fires; 0 = none runs
	flushing   bool
	outdatedIn uint64        // the served term in which it found a standby with newer data
	slowUntil  time.Duration // until then no flush ends
	shut       bool          // the kernel's rule, which outlives the agent
	unsent     []*row        // the answers that wait in the kernel, or in the API's sockets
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
		if n.powered && !n.frozen && n.units == up && n.takesData() {
			n.takeWrite()
		}
	}
	w.after(w.between(time.Millisecond, 600*time.Millisecond), w.write)
}

// takeWrite adds a write to the datastore and streams it to the standbys. Its answer waits if the gate is shut.
func (n *node) takeWrite() {
	w := n.w
	r := &row{len(w.res.Writes) + 1, n.own.head() + 1, n.own, n.own.lastingHead()}
	lasting := w.chance(0.5)
	if lasting {
		r.lasting = r.revision
	}
	before := 0
	if n.own != nil {
		before = n.own.id
	}
	w.res.Writes = append(w.res.Writes, Write{r.id, before, int64(w.now), Never, lasting && w.fact.ServedTerm != 0})
	n.own = r
	if w.chance(0.05) {
		n.ownSaved = r
	}
	n.stream()
	n.unsent = append(n.unsent, r)
	if n.shut {
		n.run(n.life, &event{to: n, do: func() { n.hold(r) }})
	} else {
		n.answer(r.id)
	}
}

// hold tells the gate that the kernel holds the answers up to the one for r.
func (n *node) hold(r *row) {
	n.stepGate(lease.Held{Packet: uint32(r.id), Revision: n.own.head(), Lasting: n.own.lastingHead()})
	if n.own.lastingHead() > n.ownFlushed {
		n.flushOwn()
	}
}

// answer lets the answers for all writes up to id pass the gate. They reach their clients when the kernel fence is
// open.
func (n *node) answer(id int) {
	for len(n.unsent) > 0 && n.unsent[0].id <= id {
		n.dropped = append(n.dropped, n.unsent[0])
		n.unsent = n.unsent[1:]
	}
	for len(n.dropped) > 0 && n.fenceOpen() {
		r := n.dropped[0]
		n.dropped = n.dropped[1:]
		n.w.res.Writes[r.id-1].Done = int64(n.w.now)
		n.w.answered[n.ownTerm] = r
		if write := n.w.res.Writes[r.id-1]; write.Lasting && time.Duration(write.Done-write.Call) >= lease.StoreWithin {
			n.w.waited = r
		}
		n.w.checkPromise(n.ownTerm)
	}
}

// checkPromise records a violation if the term after the given one began without a write that was acknowledged in it,
// although an arbiter had promised that none is lost.
func (w *world) checkPromise(term uint64) {
	if begun, ok := w.begun[term+1]; ok && !begun.has(w.answered[term]) && (w.spare == nil || !w.spare.served) {
		w.violate("write %d was acknowledged in term %d and is lost, although the arbiter said that none is", w.answered[term].id, term)
	}
}

// newerStandby plays readiness.CompareData for a master that went down and would serve its own data. It returns the standby
// with the most writes that n lacks; nil = none answers with any. The real one also waits for silent standbys.
func (n *node) newerStandby() (newest *node) {
	if served := n.raft.applied.ServedTerm; !n.wentDown || served == 0 || n.ownTerm < served {
		return nil
	}
	data := n.own
	for _, m := range n.w.nodes {
		// Hosts are asked by name, so a board with a copy of this one's card is not.
		if m.name != n.name && n.reaches(m) && m.copyTerm == n.ownTerm && m.copy != data && m.copy.has(data) {
			newest = m
			data = m.copy
		}
	}
	return newest
}

// install plays the step of a takeover that makes the replica the datastore, unless the host's own datastore is the
// newest.
func (n *node) install(term uint64) {
	if served := n.raft.applied.ServedTerm; n.ownTerm != term && (n.ownTerm < served || (n.ownTerm == 0 && served > 0)) {
		n.own = n.copy
		n.copy = nil
		n.copySaved = nil
	}
	if n.ownTerm != term && n.w.promises[n.name] == (promise{term, n.store.run}) && !n.wentDown {
		n.w.begun[term] = n.own
		n.w.res.Lossless++
		n.w.checkPromise(term - 1)
	}
	if !n.own.has(n.w.answered[term]) { // this host went down and nobody could follow, so no change of master lost these writes
		n.w.answered[term] = n.own
	}
	n.ownSaved = n.own
	n.wentDown = false
}

// stream sends the master's datastore to the standbys.
func (n *node) stream() {
	if !n.up || n.stopped || !n.disk.readable() {
		return
	}
	data := n.own
	term := n.ownTerm
	for _, m := range n.w.nodes {
		lags := m.asynchronous && n.w.cfg.Lagging
		if m != n && m.candidate && !lags && m.calls(n, overHTTP) {
			n.w.send(n, m, func() {
				if m.raft.applied.Term == term && m.phase() == lease.Standby && m.takesData() && !m.copy.has(data) {
					m.follow(n, data)
				}
			})
		}
	}
}

// follow takes the master's datastore into memory, and confirms it.
func (n *node) follow(master *node, data *row) {
	if !data.has(n.copy) { // it copies again
		n.newRun()
		n.copySaved = data
	}
	n.copy = data
	if n.w.chance(0.05) || n.copyTerm != master.ownTerm {
		n.copySaved = data
	}
	n.copyTerm = master.ownTerm
	if !n.asynchronous && !n.w.cfg.Asynchronous {
		n.confirmTo(master, master.ownTerm)
	}
}

// confirmTo tells the master of term what the copy has, and again when more of it is on the disk.
func (n *node) confirmTo(master *node, term uint64) {
	offered := lease.Offered{Confirmer: lease.Confirmer{Node: n.name, Run: n.store.run}, Revision: n.copy.head()}
	stored := lease.Stored{Confirmer: n.asStorer(), Revision: n.copy.head()}
	if data := n.copy; data.lastingHead() > n.copySaved.lastingHead() {
		stored.Revision = n.copySaved.head()
		n.flush(func() {
			if n.copy.has(data) && n.copyTerm == term && n.phase() == lease.Standby {
				n.copySaved = newer(n.copySaved, data)
				n.confirmTo(master, term)
			}
		})
	}
	n.w.send(n, master, func() {
		if master.ownTerm == term {
			master.stepGate(stored)
			master.stepGate(offered)
		}
	})
}

// newRun gives the replica a new run, which tells the gate that it may have lost what it had confirmed.
func (n *node) newRun() {
	n.w.runs++
	n.store.run = n.w.runs
}

// startGate creates the Gate of a new agent. The replica falls back to what is on the disk, and the kernel's rule stays
// as the last agent left it.
func (n *node) startGate() {
	n.newRun()
	n.copy = n.copySaved
	n.ticksAt = 0
	n.flushing = false
	n.outdatedIn = 0
	n.gate = lease.NewGate(n.shut, n.store.run<<32)
	n.tellDuty()
}

// tellDuty passes the Holder's view to the Gate, with the facts that package synchronous adds.
func (n *node) tellDuty() {
	d := n.holder.Duty()
	d.Wanted = !n.w.cfg.Asynchronous
	d.Installed = n.ownTerm == d.Term && n.raft.applied.ServedTerm != 0
	d.Expects = slices.ContainsFunc(n.w.nodes, func(m *node) bool { return m != n && m.candidate && m.up && !m.asynchronous })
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
		n.shut = true
		n.readQueue(a.N)
	case lease.Open:
		w.trace("%s opens its gate", n.name)
		n.shut = false
		if a.Stopped {
			n.unsent = nil
		}
		n.answer(len(w.res.Writes))
	case lease.Announce:
		n.afterLocal(0, func() { n.stepHolder(lease.Answering(a)) })
	case lease.Pass:
		n.answer(int(a.Packet))
	case lease.AskConfirmers:
		to := w.leaderOf(n)
		life := n.life
		if to == nil || !n.calls(to, overHTTP) {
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
			to.afterLocal(w.between(0, 30*time.Millisecond), func() {
				f := to.raft.applied
				w.send(to, n, func() {
					if n.life == life {
						n.stepGate(lease.Recorded{Term: f.ServedTerm, ID: f.Confirmers.ID})
					}
				})
			})
		})
	}
}

// readQueue begins to report what the gate holds. The datastore is read only once its units have been started.
func (n *node) readQueue(shut uint64) {
	n.afterLocal(n.w.between(0, 20*time.Millisecond), func() {
		switch {
		case !n.shut:
		case n.units == down:
			n.afterLocal(100*time.Millisecond, func() { n.readQueue(shut) })
		default:
			n.stepGate(lease.IsShut{N: shut, Revision: n.own.head()})
			if k := len(n.unsent); k > 0 {
				n.hold(n.unsent[k-1])
			}
			n.flushOwn()
		}
	})
}

// protected reports whether a master has a standby that confirms its writes.
func (w *world) protected() bool {
	return slices.ContainsFunc(w.nodes, func(n *node) bool { return n.up && n.gate != nil && len(n.gate.Confirmers()) > 0 })
}

// silent reports whether a master holds an answer back for longer than the loss of a standby explains.
func (w *world) silent() bool {
	return slices.ContainsFunc(w.nodes, func(n *node) bool {
		return n.units == up && len(n.unsent) > 0 && w.now-time.Duration(w.res.Writes[n.unsent[0].id-1].Call) > 6*time.Second
	})
}
