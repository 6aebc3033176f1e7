package sim

import (
	"math/bits"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// ballot asks every voter whether a raft term is still its own, as quorum.Confirm does.
type ballot struct {
	clear lease.Claim   // zero = nobody has to be cleared
	yes   uint64        // a bit for each host that confirmed
	done  func(ok bool) // nil = it was called
}

func (n *node) confirm(c lease.Claim, told func(ok bool)) {
	if n.w.cfg.NoConfirm {
		told(true)
		return
	}
	e := &message{term: n.raft.term, ballot: &ballot{c, 1 << n.id, told}}
	n.countBallot(e)
	for _, m := range n.w.nodes {
		if m != n && n.voters().has(m) && n.calls(m, overHTTP) {
			n.w.sendMessage(n, m, (*node).onConfirmAsked, e)
		}
	}
	n.afterLocal(n.w.tm.TTL/3, func() {
		if told := e.done; told != nil {
			e.done = nil
			told(false)
		}
	})
}

func (n *node) onConfirmAsked(from *node, e *message) {
	answer := (*node).onConfirmNo
	if n.raft.term == e.term && !n.suspended && (e.clear == lease.Claim{} || n.arbiter.Clear(n.clock(), e.clear) == nil) {
		answer = (*node).onConfirmYes
	}
	n.w.sendMessage(n, from, answer, e)
}

func (n *node) onConfirmNo(*node, *message) {}

func (n *node) onConfirmYes(by *node, e *message) {
	e.yes |= 1 << by.id
	n.countBallot(e)
}

func (n *node) countBallot(e *message) {
	if told := e.done; told != nil && bits.OnesCount64(e.yes) > n.voters().size()/2 {
		e.done = nil
		told(n.raft.role == leader && n.raft.term == e.term)
	}
}

// switchOff plays the fence device. It is reached over another wire, takes its time, fails now
// and then, and gives the host its power back some time later. Its answer may come late.
func (n *node) switchOff(a lease.Fence) {
	w := n.w
	life := n.life
	target := w.node(a.Node)
	works := w.fenceDice.Float64() < 0.8
	w.trace("%s has the fence switch %s off", n.name, a.Node)
	quick := func() time.Duration {
		f := w.fenceDice.Float64()
		return time.Duration(f * f * f * float64(4*time.Second))
	}
	w.after(quick(), func() {
		if works && !w.cfg.LyingFence {
			target.powerCut()
			w.after(time.Duration(w.fenceDice.Int64N(int64(20*time.Second))), target.powerOn)
		}
		w.after(quick(), func() {
			w.trace("the fence answers %s: off: %v", n.name, works)
			n.run(life, &event{to: n, do: func() {
				if works {
					w.res.Fenced++
					n.stepArbiter(lease.FenceConfirmed{ID: a.ID})
				} else {
					n.stepArbiter(lease.FenceFailed{ID: a.ID})
				}
			}})
		})
	})
}
