package sim

import "relevo.dev/relevo/agent/lease"

func (n *node) renew(to *node, a lease.SendRenewal) {
	sent := n.clock()
	real := n.w.now
	n.askArbiter(to, a, func(_ *node, ack lease.Ack) {
		if ack.ID == 0 {
			n.stepHolder(lease.NotRenewed{Term: a.Term})
			return
		}
		n.w.recordRead(OpRenewed, n, a.Term, real)
		n.stepHolder(lease.Acked{Term: a.Term, SentAt: sent, Epoch: a.Epoch, Listed: ack.Listed})
	})
}

// askArbiter asks the arbiter to acknowledge that n holds the term. For a refused renewal told
// gets the zero Ack.
func (n *node) askArbiter(to *node, a lease.SendRenewal, told func(to *node, ack lease.Ack)) {
	life := n.life
	restarts := n.restarts
	if to == nil || !n.calls(to, overHTTP) {
		return
	}
	serving := n.holder.Serving()
	wentDown := n.wentDown && n.phase() == lease.Named
	renewal := lease.Renewal{
		From:        n.name,
		Term:        a.Term,
		Machine:     n.machine(),
		Epoch:       a.Epoch,
		TTL:         n.w.tm.TTL,
		Serving:     serving,
		Synchronous: n.w.cfg.Writes && !n.w.cfg.Asynchronous,
		WentDown:    wentDown,
		Restarts:    restarts,
	}
	n.describeDisk(&renewal)
	n.w.send(n, to, func() {
		n.w.renewalIDs++
		id := n.w.renewalIDs
		to.renewalAnswers[id] = func(ack *lease.Ack) {
			n.w.send(to, n, func() {
				switch {
				case n.life != life:
				case ack != nil:
					told(to, *ack)
					if ack.StepDown != "" && n.life == life {
						n.stepHolder(lease.StepDown{Term: a.Term, Why: ack.StepDown, Automatic: true})
					}
				default:
					told(to, lease.Ack{})
				}
			})
		}
		renewal.ID = id
		to.stepArbiter(renewal)
	})
}

func (n *node) sendReport() {
	to := n.w.leaderOf(n)
	if to == nil {
		return
	}
	c := lease.CandidateReport{
		Node:     n.name,
		Machine:  n.machine(),
		TTL:      n.w.tm.TTL,
		Running:  n.units != down,
		FreshAge: -1,
		Founder:  n.id == 0,
	}
	if (n.id == 0 && !n.wiped) || n.ownTerm > 0 {
		c.OwnRevision = 1
	}
	now := n.clock()
	f := n.raft.applied
	if m := n.w.node(f.Holder); m != nil && m != n && m.ownTerm == f.Term && m.powered && !m.frozen && m.units == up && m.disk.readable() && n.takesData() && n.calls(m, overHTTP) && !n.w.links[m.id][n.id].down && n.units == down {
		if n.gate != nil {
			n.follow(m, m.own)
		}
		n.freshAt = now
		n.copyTerm = m.ownTerm
	}
	if n.gate != nil {
		c.Run = n.store.run
		c.Revision = uint64(n.copy.head()) + n.copyTerm<<20
		c.Doubt = n.doubt
		c.WentDown = n.wentDown
		if n.ownTerm > 0 {
			c.OwnRevision = uint64(n.own.head()) + n.ownTerm<<20 // each promotion raises the revisions
		}
		c.Asynchronous = n.asynchronous
	}
	if n.freshAt >= 0 {
		c.FreshAge = now - n.freshAt
	}
	own := n.ownTerm > 0 && n.ownTerm >= f.ServedTerm
	if own {
		c.FreshAge = 0
		if n.gate != nil {
			c.Revision = c.OwnRevision
		}
	}
	copied := n.copyTerm > 0 && n.copyTerm >= f.ServedTerm
	c.Ready = (own || copied) && n.units == down && n.phase() == lease.Standby && !n.full
	if n.outdatedIn != 0 && n.outdatedIn == f.ServedTerm {
		c.Ready = false
		c.Reason = lease.ReasonOutdated
	}
	if n.diskFailed() {
		c.Ready = false
		c.Reason = lease.ReasonDiskFailed
	}
	if n.unreachable {
		c = c.AsUnreachable(f.Holder)
	}
	if n.lastReportMessage == nil || n.lastReport != c {
		n.lastReport = c
		n.lastReportMessage = &message{report: lease.Reported{CandidateReport: c}}
	}
	if n.calls(to, overHTTP) {
		n.w.sendMessage(n, to, (*node).onReport, n.lastReportMessage)
	}
}

func (n *node) onReport(_ *node, e *message) {
	if n.w.cfg.Writes {
		r := e.report.(lease.Reported)
		n.heardRuns[r.Machine] = r.Run
	}
	n.stepArbiter(e.report)
}
