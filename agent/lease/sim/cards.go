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
		n := w.faultTarget()
		d := min(w.faultTime(), 20*time.Second)
		if w.now > n.flushesWaitUntil {
			n.flushesWaitUntil = w.now + d
		}
		return fmt.Sprint(n.name, " for ", d)
	}},
	{"late boot", func(w *world) string { // a blackout, after which one host is away for longer than anybody waits
		late := w.faultTarget()
		for _, n := range w.nodes[:w.result.Hosts] {
			n.powerCut()
			if n != late {
				w.after(w.randomDuration(0, 10*time.Second), n.powerOn)
			}
		}
		w.after(2*w.timings.BlackoutWait(), late.powerOn)
		return late.name
	}},
}

// asStorer returns the entry with which the voters would list this host as having the lasting writes on its disk. Such
// an entry has the host's machine in the field Run.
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
		if n.w.now < n.flushesWaitUntil || n.stalled() || n.disk.fault != diskSound {
			n.afterLocal(200*time.Millisecond, try)
			return
		}
		n.flushing = false
		done()
	}
	n.afterLocal(n.w.randomDuration(time.Millisecond, 60*time.Millisecond), try)
}

// flushDatastore writes the master's datastore to its disk and tells the gate. It repeats that until no lasting write
// is left only in memory.
func (n *node) flushDatastore() {
	data := n.datastore
	n.flush(func() {
		if !n.datastore.has(data) {
			return // the datastore was replaced meanwhile
		}
		n.datastoreOnDisk = newer(n.datastoreOnDisk, data)
		n.flushedRevision = data.head()
		n.stepGate(lease.Stored{Confirmer: n.asStorer(), Revision: data.head()})
		if n.datastore.lastingHead() > n.flushedRevision {
			n.flushDatastore()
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
	usesReplica := n.datastoreTerm == 0 || n.datastoreTerm < f.ServedTerm
	return n.gate != nil && usesReplica && !n.asynchronous && n.w.chosenRuns[term] != n.store.replicaRun && f.ForfeitsTerm(lease.Policy{})
}

// checkStorers sets [Result.Misled] if the voters wrongly believe that a host has every lasting write on its disk. That
// can happen when the gate has given up waiting for a slow disk and answered the write, and the voters have not yet
// recorded that this host is no storer any more. Only the last write that was delayed that long is checked.
func (w *world) checkStorers() {
	for _, storer := range w.fact.Confirmers.Storers {
		n := w.nodes[storer.Run-1] // a storer's Run is its machine, which is its index plus 1
		lacksOnDisk := !n.datastoreOnDisk.has(w.lastDelayedWrite) && !n.replicaOnDisk.has(w.lastDelayedWrite)
		w.result.Misled = w.result.Misled || (w.lastDelayedWrite != nil && lacksOnDisk)
	}
}

// isKnownComplete reports whether the arbiter may promote n by itself, as far as lasting writes go: the voters list it
// as having them, it is the last master, or it does not need them because replication is asynchronous. Any other host
// is promoted only at an operator's request.
func (w *world) isKnownComplete(n *node, f lease.Fact) bool {
	set := f.Confirmers
	listed := slices.Contains(set.Storers, n.asStorer()) || slices.Contains(set.Keepers, lease.Confirmer{Node: n.name, Run: n.store.replicaRun})
	return !f.Tenure.Synchronous || n.asynchronous || n.machine() == f.Tenure.Machine || (listed && set.Epoch == f.Epoch)
}

// lostLasting returns the IDs of the lasting writes that were acknowledged, and that the present master lacks. It
// returns nil if there is no master.
func (w *world) lostLasting() (lost []int) {
	i := slices.IndexFunc(w.nodes, func(n *node) bool { return n.powered && n.units == up && n.phase() == lease.Master })
	if i < 0 {
		return nil
	}
	has := map[int]bool{}
	for r := w.nodes[i].datastore; r != nil; r = r.before {
		has[r.id] = true
	}
	for _, write := range w.result.Writes {
		if write.Lasting && write.Done != Never && !has[write.ID] {
			lost = append(lost, write.ID)
		}
	}
	return lost
}
