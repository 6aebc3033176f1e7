package sim

import (
	"math/bits"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// ballot collects the voters' answers to one call of confirm.
type ballot struct {
	clear lease.Claim   // zero = nobody has to be cleared
	yes   uint64        // a bit for each host that confirmed
	done  func(ok bool) // nil once it has been called
}

// confirm plays quorum.Confirm: it asks every voter whether it is still in this leader's raft term and, unless claim is
// zero, whether it clears that holder. It calls onResult once, with true if a majority says so in time.
func (n *node) confirm(claim lease.Claim, onResult func(ok bool)) {
	if n.w.cfg.NoConfirm {
		onResult(true)
		return
	}
	msg := &message{term: n.raft.term, ballot: &ballot{claim, 1 << n.id, onResult}}
	n.countBallot(msg)
	for _, m := range n.w.nodes {
		if m != n && n.voters().has(m) && n.passesFirewall(m, overHTTP) {
			n.w.sendMessage(n, m, (*node).onConfirmAsked, msg)
		}
	}
	n.afterLocal(n.w.timings.TTL/3, func() {
		if onResult := msg.done; onResult != nil {
			msg.done = nil
			onResult(false)
		}
	})
}

// onConfirmAsked has a voter answer a leader that asks whether it still leads. The answer is yes if the voter is in the
// same raft term, may vote, and, if the leader names a new holder, has no pledge to an earlier one.
func (n *node) onConfirmAsked(from *node, msg *message) {
	answer := (*node).onConfirmNo
	if n.raft.term == msg.term && !n.voteSuspended && (msg.clear == lease.Claim{} || n.arbiter.Clear(n.clock(), msg.clear) == nil) {
		answer = (*node).onConfirmYes
	}
	n.w.sendMessage(n, from, answer, msg)
}

// onConfirmNo ignores a refusal: the ballot fails by its timeout.
func (n *node) onConfirmNo(*node, *message) {}

func (n *node) onConfirmYes(by *node, msg *message) {
	msg.yes |= 1 << by.id
	n.countBallot(msg)
}

// countBallot ends a ballot once a majority has confirmed. It succeeds only if this host still leads in the same raft
// term.
func (n *node) countBallot(msg *message) {
	if done := msg.done; done != nil && bits.OnesCount64(msg.yes) > n.voters().size()/2 {
		msg.done = nil
		done(n.raft.role == leader && n.raft.term == msg.term)
	}
}

// switchOff plays the fence device. It does not depend on the network's faults, takes its time, fails one time in five,
// and gives the host its power back some time later. Its answer may come late.
func (n *node) switchOff(a lease.Fence) {
	w := n.w
	pid := n.pid
	target := w.node(a.Node)
	works := w.fenceDice.Float64() < 0.8
	w.trace("%s has the fence switch %s off", n.name, a.Node)
	delay := func() time.Duration {
		f := w.fenceDice.Float64()
		return time.Duration(f * f * f * float64(4*time.Second))
	}
	w.after(delay(), func() {
		if works && !w.cfg.LyingFence {
			target.powerCut()
			w.after(time.Duration(w.fenceDice.Int64N(int64(20*time.Second))), target.powerOn)
		}
		w.after(delay(), func() {
			w.trace("the fence answers %s: off: %v", n.name, works)
			n.deliverToAgent(pid, &event{to: n, do: func() {
				if works {
					w.result.Fenced++
					n.stepArbiter(lease.FenceConfirmed{ID: a.ID})
				} else {
					n.stepArbiter(lease.FenceFailed{ID: a.ID})
				}
			}})
		})
	})
}
