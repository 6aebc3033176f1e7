package sim

import (
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// cardFaults happen with [Config.Cards].
var cardFaults = []fault{
	{"card busy", func(w *world) string { // only the flushes of the datastore or the replica wait
		n := w.target()
		d := min(w.faultTime(), 20*time.Second)
		if w.now > n.slowUntil {
			n.slowUntil = w.now + d
		}
		return fmt.Sprint(n.name, " for ", d)
	}},
	{"late boot", func(w *world) string { // a blackout, after which one host is away for longer than anybody waits
		late := w.target()
		for _, n := range w.nodes[:w.res.Hosts] {
			n.powerCut()
			if n != late {
				w.after(w.between(0, 10*time.Second), n.powerOn)
			}
		}
		w.after(2*w.tm.BlackoutWait(), late.powerOn)
		return late.name
	}},
}

// asStorer returns the entry of this host in a list of storers, which names its machine.
func (n *node) asStorer() lease.Confirmer { return lease.Confirmer{Node: n.name, Run: n.machine()} }

// flush calls done when the SD card has stored what was written before. While another flush runs it does nothing, and
// never calls done.
func (n *node) flush(done func()) {
	if n.flushing {
		return
	}
	n.flushing = true
	var try func()
	try = func() {
		if n.w.now < n.slowUntil || n.stalled() || n.disk.fault != diskSound {
			n.afterLocal(200*time.Millisecond, try)
			return
		}
		n.flushing = false
		done()
	}
	n.afterLocal(n.w.between(time.Millisecond, 60*time.Millisecond), try)
}

// flushOwn writes the master's datastore to its disk and tells the gate, until no lasting write is left in memory.
func (n *node) flushOwn() {
	data := n.own
	n.flush(func() {
		if !n.own.has(data) {
			return
		}
		n.ownSaved = newer(n.ownSaved, data)
		n.ownFlushed = data.head()
		n.stepGate(lease.Stored{Confirmer: n.asStorer(), Revision: data.head()})
		if n.own.lastingHead() > n.ownFlushed {
			n.flushOwn()
		}
	})
}

// newer returns the newer of two states of a datastore: saved if it includes data, else data.
func newer(saved, data *row) *row {
	if saved.has(data) {
		return saved
	}
	return data
}

// forfeits reports whether this host has to give term back, because it has restarted since it was chosen and may have
// had the last writes only in memory (L4).
func (n *node) forfeits(term uint64) bool {
	f := n.raft.applied
	usesReplica := n.ownTerm == 0 || n.ownTerm < f.ServedTerm
	return n.gate != nil && usesReplica && !n.asynchronous && n.w.chosenRuns[term] != n.store.run && f.ForfeitsTerm(lease.Policy{})
}

// checkStorers sets [Result.Misled] if the voters list a storer whose disk lacks a write that was answered after the
// gate had given up waiting for a storer.
func (w *world) checkStorers() {
	for _, s := range w.fact.Confirmers.Storers {
		n := w.nodes[s.Run-1]
		lacks := !n.ownSaved.has(w.waited) && !n.copySaved.has(w.waited)
		w.res.Misled = w.res.Misled || (w.waited != nil && lacks)
	}
}

// isKnownComplete reports whether the voters know that a host has the lasting writes, or may promote it without
// knowing. Any other host is promoted only at an operator's request.
func (w *world) isKnownComplete(n *node, f lease.Fact) bool {
	set := f.Confirmers
	listed := slices.Contains(set.Storers, n.asStorer()) || slices.Contains(set.Keepers, lease.Confirmer{Node: n.name, Run: n.store.run})
	return !f.Tenure.Synchronous || n.asynchronous || n.machine() == f.Tenure.Machine || (listed && set.Epoch == f.Epoch)
}

// lostLasting returns the lasting writes that were acknowledged, and that the master lacks.
func (w *world) lostLasting() (lost []int) {
	i := slices.IndexFunc(w.nodes, func(n *node) bool { return n.powered && n.units == up && n.phase() == lease.Master })
	if i < 0 {
		return nil
	}
	has := map[int]bool{}
	for r := w.nodes[i].own; r != nil; r = r.before {
		has[r.id] = true
	}
	for _, write := range w.res.Writes {
		if write.Lasting && write.Done != Never && !has[write.ID] {
			lost = append(lost, write.ID)
		}
	}
	return lost
}
