package sim

import (
	"fmt"
	"math"
	"time"
)

// OpKind tells what a client asked about (term, holder), or did to it.
type OpKind int

// The kinds of operations. Grants and releases write; the others read.
//
// A renewal is a read that the arbiter answers after a quorum has confirmed it. The other reads
// are local: no other host is asked, and only a lease that is valid on the reader's own clock
// permits them. `relevo lease held` is such a read, and so is every request that a control
// plane answers at all.
const (
	OpGrant   OpKind = iota // a new term was proposed
	OpRelease               // the holder's release was proposed
	OpRenewed               // a renewal was acknowledged
	OpHeld                  // `relevo lease held` said yes
	OpServed                // the host's control plane was live
)

func (k OpKind) String() string {
	return [...]string{"grant", "release", "renewed", "held", "served"}[k]
}

// Never is the end of an operation without an answer. It may take effect at any time after its
// call, or not at all.
const Never = math.MaxInt64

// Op is one operation on (term, holder), in real time, for the linearizability check. Refused
// writes are left out, because they tell nothing.
type Op struct {
	Kind       OpKind
	By         int // the host that asked
	Holder     string
	Term       uint64
	Call, Done int64
}

func (o Op) String() string {
	done := "never answered"
	if o.Done != Never {
		done = fmt.Sprintf("%.3fs", time.Duration(o.Done).Seconds())
	}
	return fmt.Sprintf("n%d %-7v term %d of %-3s  %.3fs .. %s", o.By+1, o.Kind, o.Term, o.Holder, time.Duration(o.Call).Seconds(), done)
}

// View is the committed state as a host shows it locally (`relevo status` asks no other host).
// It may be late, but never goes back while the agent lives.
type View struct {
	Node, Life int
	Term       uint64
	Holder     string
	At         int64
}

// startWrite records, for the linearizability check, that the host with the index by has proposed to grant or release a
// term. The caller calls finish when it knows the outcome; a refused proposal is removed from the history.
func (w *world) startWrite(kind OpKind, by int, holder string, term uint64) (finish func(ok bool)) {
	if !w.cfg.Clients {
		return func(bool) {}
	}
	i := len(w.ops)
	w.ops = append(w.ops, &Op{kind, by, holder, term, int64(w.now), Never})
	return func(ok bool) {
		w.ops[i].Done = int64(w.now)
		if !ok {
			w.ops[i] = nil
		}
	}
}

// recordRead records, for the linearizability check, that n was seen to hold term. The observation began at the real
// time call, and ends now.
func (w *world) recordRead(kind OpKind, n *node, term uint64, call time.Duration) {
	if w.cfg.Clients {
		w.ops = append(w.ops, &Op{kind, n.id, n.name, term, int64(call), int64(w.now)})
	}
}

// poll records what clients would see on every host, and repeats at random moments that do not depend on what happens
// in the cluster.
func (w *world) poll() {
	for _, n := range w.nodes {
		if !n.powered || n.frozen {
			continue
		}
		if n.leaseFile.Term != 0 && n.leaseFile.Deadline > n.clock() {
			w.recordRead(OpHeld, n, n.leaseFile.Term, w.now)
		}
		// Units that run before the first term have no lease yet. A host that has been unable to stop its units, or may
		// let them wait in silence, counts as serving only if a client could get an answer from it.
		mustHaveStopped := !n.stalled() && !n.waitsInSilence() && (n.thawedAt < 0 || w.now-n.thawedAt >= thawBound)
		if n.units != down && n.leaseFile.Term != 0 && (mustHaveStopped || n.answersClients()) {
			w.recordRead(OpServed, n, n.leaseFile.Term, w.now)
		}
		if f := n.raft.applied; n.agentUp && !n.agentStopped && f.Term > 0 {
			w.result.Views = append(w.result.Views, View{n.id, n.pid, f.Term, f.Holder, int64(w.now)})
		}
	}
	w.after(20*time.Millisecond+time.Duration(w.clientDice.Int64N(int64(500*time.Millisecond))), w.poll)
}

// history returns the operations without those that were surely refused.
func (w *world) history() []Op {
	var out []Op
	for _, o := range w.ops {
		if o != nil {
			out = append(out, *o)
		}
	}
	return out
}
