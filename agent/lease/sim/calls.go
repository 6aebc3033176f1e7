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

// askArbiter sends a renewal of a.Term to the arbiter, and calls onAnswer if the answer reaches the same agent process.
// For a refused renewal onAnswer gets the zero Ack. If the ack asks the holder to step down, the Holder gets that order
// too.
func (n *node) askArbiter(to *node, a lease.SendRenewal, onAnswer func(to *node, ack lease.Ack)) {
	pid := n.pid
	restarts := n.announcesRestart
	if to == nil || !n.passesFirewall(to, overHTTP) {
		return
	}
	serving := n.holder.Serving()
	wentDown := n.wentDown && n.phase() == lease.Named
	renewal := lease.Renewal{
		From:        n.name,
		Term:        a.Term,
		Machine:     n.machine(),
		Epoch:       a.Epoch,
		TTL:         n.w.timings.TTL,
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
				case n.pid != pid:
				case ack != nil:
					onAnswer(to, *ack)
					if ack.StepDown != "" && n.pid == pid {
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
		TTL:      n.w.timings.TTL,
		Running:  n.units != down,
		FreshAge: -1,
		Founder:  n.id == 0,
	}
	if (n.id == 0 && !n.diskWiped) || n.datastoreTerm > 0 {
		report.OwnRevision = 1
	}
	now := n.clock()
	fact := n.raft.applied
	if master := n.w.node(fact.Holder); master != nil && n.canCopyFrom(master, fact.Term) {
		if n.gate != nil {
			n.updateReplica(master, master.datastore, master.gate.Answered())
		}
		n.freshAt = now
		n.replicaTerm = master.datastoreTerm
	}
	if n.gate != nil {
		report.Run = n.store.replicaRun
		report.Revision = revisionIn(n.replicaTerm, n.replica.head())
		report.Lasting = revisionIn(n.replicaTerm, n.replica.lastingHead())
		report.Doubt = n.rehearsalFailed
		report.WentDown = n.wentDown
		if n.datastoreTerm > 0 {
			report.OwnRevision = revisionIn(n.datastoreTerm, n.datastore.head())
		}
		report.Asynchronous = n.asynchronous
	}
	if n.freshAt >= 0 {
		report.FreshAge = now - n.freshAt
	}
	hasOwnData := n.datastoreTerm > 0 && n.datastoreTerm >= fact.ServedTerm
	if hasOwnData {
		report.FreshAge = 0
		if n.gate != nil {
			report.Revision = report.OwnRevision
			report.Lasting = 0
		}
	}
	hasReplica := n.replicaTerm > 0 && n.replicaTerm >= fact.ServedTerm
	report.Ready = (hasOwnData || hasReplica) && n.units == down && n.phase() == lease.Standby && !n.diskFull && !n.unfit
	if n.isOutdated() {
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
	// An unchanged report reuses its message, which saves allocations.
	if n.lastReportMessage == nil || n.lastReport != report {
		n.lastReport = report
		n.lastReportMessage = &message{report: lease.Reported{CandidateReport: report}}
	}
	if n.passesFirewall(arbiter, overHTTP) {
		n.w.sendMessage(n, arbiter, (*node).onReport, n.lastReportMessage)
	}
}

// canCopyFrom reports whether master serves the datastore of term, and n can fetch it into its replica now.
func (n *node) canCopyFrom(master *node, term uint64) bool {
	masterRuns := master.powered && !master.frozen && master.units == up && master.disk.readable()
	serves := master != n && master.datastoreTerm == term && masterRuns
	return serves && n.canStoreData() && n.passesFirewall(master, overHTTP) && !n.w.links[master.id][n.id].down && n.units == down
}

// onReport passes a candidate's report to the Arbiter, and remembers which run of its replica that machine has
// reported.
func (n *node) onReport(_ *node, msg *message) {
	if n.w.cfg.Writes {
		r := msg.report.(lease.Reported)
		n.heardRuns[r.Machine] = r.Run
	}
	n.stepArbiter(msg.report)
}
