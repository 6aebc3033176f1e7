package sim

import "relevo.dev/relevo/agent/lease"

// doArbiterAction carries out what the Arbiter of a host has decided.
func (n *node) doArbiterAction(a lease.Action) {
	w := n.w
	switch a := a.(type) {
	case lease.Confirm:
		n.confirm(a.Clear, func(ok bool) { n.stepArbiter(lease.Confirmed{ID: a.ID, OK: ok, Cleared: a.Clear, Level: w.level()}) })
	case lease.Fence:
		n.confirm(lease.Claim{}, func(ok bool) {
			if !ok {
				n.stepArbiter(lease.FenceFailed{ID: a.ID})
				return
			}
			n.switchOff(a)
		})
	case lease.Ack:
		n.answerRenewal(a.ID, &a)
	case lease.Refuse:
		n.answerRenewal(a.ID, nil)
	case lease.Propose:
		w.trace("%s gives term %d to %s: %s", n.name, a.Term, a.Holder, a.Reason)
		if w.cfg.Lasting && w.node(a.Holder).firewall && a.Holder != n.raft.applied.Holder {
			w.violate("%s is promoted, and nobody can connect to it", a.Holder)
		}
		if w.cfg.Writes {
			w.losslessPromises[a.Holder] = (promise{})
			w.checkStorers()
			w.chosenRuns[a.Term] = n.heardRuns[a.Machine]
			if n.arbiter.Judge(n.clock()).Lossless {
				w.losslessPromises[a.Holder] = promise{a.Term, n.heardRuns[a.Machine]}
			}
		}
		finishOp := w.startWrite(OpGrant, n.id, a.Holder, a.Term)
		n.propose(func(f *lease.Fact) bool {
			if f.Term+1 != a.Term || f.Pause != lease.Running {
				return false
			}
			f.Term = a.Term
			f.Holder = a.Holder
			f.Machine = a.Machine
			f.TTL = a.TTL
			f.Vacated = f.Released
			f.Released = false
			return true
		}, func(ok bool) {
			finishOp(ok)
			if !ok {
				n.stepArbiter(lease.Proposed{Term: a.Term, Refused: true})
			}
		})
	case lease.ProposeMachine:
		n.propose(func(f *lease.Fact) bool {
			if f.Term != a.Term || f.Released || (f.Pause != lease.Running && f.Machine != a.Machine) {
				return false
			}
			f.Machine = a.Machine
			f.TTL = max(f.TTL, a.TTL)
			return true
		}, nil)
	case lease.ProposeRelease:
		finishOp := w.startWrite(OpRelease, n.id, a.Holder, a.Term)
		n.propose(func(f *lease.Fact) bool {
			if f.Term != a.Term || f.Holder != a.Holder {
				return false
			}
			f.Released = true
			return true
		}, finishOp)
	case lease.ProposeInSync:
		n.propose(func(f *lease.Fact) bool {
			if f.Term != a.Term || f.Released {
				return false
			}
			f.InSync = a.Nodes
			f.ServedTerm = a.Term
			f.Confirmers = a.Confirmers
			f.Tenure = a.Tenure
			return true
		}, nil)
	case lease.ProposeResumed:
		n.propose(func(f *lease.Fact) bool {
			if f.Pause != lease.Resuming || f.Epoch != a.Epoch {
				return false
			}
			f.Pause = lease.Running
			f.Epoch++
			return true
		}, nil)
	}
}

// answerRenewal sends the arbiter's answer to the holder that asked for renewal id. A nil ack is a refusal.
func (n *node) answerRenewal(id uint64, ack *lease.Ack) {
	if answer := n.renewalAnswers[id]; answer != nil {
		delete(n.renewalAnswers, id)
		answer(ack)
	}
}
