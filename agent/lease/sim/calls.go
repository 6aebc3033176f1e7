package sim

import "relevo.dev/relevo/agent/lease"

// renew sends a renewal to the arbiter, and passes the answer to the Holder.
func (n *node) renew(to *node, a lease.SendRenewal) {
	sentAt := n.clock()
	realSentAt := n.w.now
	n.askArbiter(to, a, func(_ *node, ack lease.Ack) {
		if ack.ID == 0 {
			n.stepHolder(lease.NotRenewed{Term: a.Term})
			return
		}
		n.w.recordRead(OpRenewed, n, a.Term, realSentAt)
		n.stepHolder(lease.Acked{Term: a.Term, SentAt: sentAt, Epoch: a.Epoch, Listed: ack.Listed})
	})
}

// askArbiter asks the arbiter to acknowledge that n holds the term, and calls onAnswer if the answer reaches the same
// process. For a refused renewal onAnswer gets the zero Ack.
func (n *node) askArbiter(to *node, a lease.SendRenewal, onAnswer func(to *node, ack lease.Ack)) {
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
					onAnswer(to, *ack)
					if ack.StepDown != "" && n.life == life {
						n.stepHolder(lease.StepDown{Term: a.Term, Why: ack.StepDown, Automatic: true})
					}
				default:
					onAnswer(to, lease.Ack{})
				}
			})
		}
		renewal.ID = id
		to.stepArbiter(renewal)
	})
}

// sendReport brings the replica of a standby up to date, if it reaches the master, and sends the candidate's report to
// the arbiter.
func (n *node) sendReport() {
	arbiter := n.w.leaderOf(n)
	if arbiter == nil {
		return
	}
	report := lease.CandidateReport{
		Node:     n.name,
		Machine:  n.machine(),
		TTL:      n.w.tm.TTL,
		Running:  n.units != down,
		FreshAge: -1,
		Founder:  n.id == 0,
	}
	if (n.id == 0 && !n.wiped) || n.ownTerm > 0 {
		report.OwnRevision = 1
	}
	now := n.clock()
	fact := n.raft.applied
	if master := n.w.node(fact.Holder); master != nil && n.canCopyFrom(master, fact.Term) {
		if n.gate != nil {
			n.follow(master, master.own)
		}
		n.freshAt = now
		n.copyTerm = master.ownTerm
	}
	if n.gate != nil {
		report.Run = n.store.run
		report.Revision = uint64(n.copy.head()) + n.copyTerm<<20
		report.Doubt = n.doubt
		report.WentDown = n.wentDown
		if n.ownTerm > 0 {
			report.OwnRevision = uint64(n.own.head()) + n.ownTerm<<20 // each promotion raises the revisions
		}
		report.Asynchronous = n.asynchronous
	}
	if n.freshAt >= 0 {
		report.FreshAge = now - n.freshAt
	}
	hasOwnData := n.ownTerm > 0 && n.ownTerm >= fact.ServedTerm
	if hasOwnData {
		report.FreshAge = 0
		if n.gate != nil {
			report.Revision = report.OwnRevision
		}
	}
	hasReplica := n.copyTerm > 0 && n.copyTerm >= fact.ServedTerm
	report.Ready = (hasOwnData || hasReplica) && n.units == down && n.phase() == lease.Standby && !n.full
	if n.outdatedIn != 0 && n.outdatedIn == fact.ServedTerm {
		report.Ready = false
		report.Reason = lease.ReasonOutdated
	}
	if n.diskFailed() {
		report.Ready = false
		report.Reason = lease.ReasonDiskFailed
	}
	if n.unreachable {
		report = report.AsUnreachable(fact.Holder)
	}
	if n.lastReportMessage == nil || n.lastReport != report {
		n.lastReport = report
		n.lastReportMessage = &message{report: lease.Reported{CandidateReport: report}}
	}
	if n.calls(arbiter, overHTTP) {
		n.w.sendMessage(n, arbiter, (*node).onReport, n.lastReportMessage)
	}
}

// canCopyFrom reports whether master serves the datastore of term, and n can fetch and store it now.
func (n *node) canCopyFrom(master *node, term uint64) bool {
	serves := master != n && master.ownTerm == term && master.powered && !master.frozen && master.units == up && master.disk.readable()
	return serves && n.takesData() && n.calls(master, overHTTP) && !n.w.links[master.id][n.id].down && n.units == down
}

// onReport passes a candidate's report to the Arbiter.
func (n *node) onReport(_ *node, msg *message) {
	if n.w.cfg.Writes {
		r := msg.report.(lease.Reported)
		n.heardRuns[r.Machine] = r.Run
	}
	n.stepArbiter(msg.report)
}
