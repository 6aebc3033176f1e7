package mastership

import (
	"context"
	"errors"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

func (c *controller) executeAll(ctx context.Context, actions []lease.Action) {
	for _, action := range actions {
		c.execute(ctx, action)
	}
}

// execute carries out an action of the holder's or the arbiter's state machine, or hands it to the executor.
func (c *controller) execute(ctx context.Context, action lease.Action) {
	switch action := action.(type) {
	// The holder's state machine.
	case lease.SendRenewal:
		c.sendRenewal(ctx, action)
	case lease.AskPledges:
		c.askPledges(ctx, action)
	case lease.SetLease:
		c.kernelFence.setDeadline(ctx, action.Deadline)
		c.writeLeaseFile(action.Term, action.Deadline)
	case lease.ClearLease:
		c.clearLease(ctx)
	case lease.Promote:
		if action.Late {
			c.executor.distrustWatch()
		}
		c.pendingTerm = action.Term
		c.wentDown = false
		c.promotePending()
	case lease.Demote:
		c.demote(ctx, action)
	case lease.Kill:
		c.log.Warn("killing the control plane", "term", action.Term, "why", action.Why)
		c.recordEvent("kills its control plane: %s", action.Why)
		c.executor.kill()
	case lease.Release:
		c.releaseTerm(ctx, action)

	// The arbiter's state machine.
	case lease.Confirm:
		c.confirmLeadership(ctx, action)
	case lease.Ack:
		c.answerRenewal(action.ID, renewalDecision{ok: true, stepDown: action.StepDown, stay: action.Stay, listed: action.Listed})
	case lease.Refuse:
		c.answerRenewal(action.ID, renewalDecision{why: action.Why})
	case lease.Fence:
		c.fenceHolder(ctx, action)
	case lease.Blocked:
		c.log.Error("the master is lost and nobody is promoted", "term", action.Term, "why", action.Why)
		c.recordEvent("promotes nobody: %s", action.Why)
	case lease.Propose:
		c.log.Warn("giving the next term", "term", action.Term, "holder", action.Holder, "automatic", action.Automatic, "why", action.Reason)
		c.recordEvent("gives term %d to %s: %s", action.Term, action.Holder, action.Reason)
		c.propose(ctx, action.Term, quorum.Grant(action.Term, action.Holder, action.Machine, action.TTL,
			action.Reason, action.Automatic, action.Fenced, action.By, action.Notes))
	case lease.ProposeMachine:
		if action.Machine != c.fact.Machine {
			c.log.Warn("the holder is another machine of its name now", "term", action.Term, "holder", action.Holder)
			c.recordEvent("notes that %s is another machine now", action.Holder)
		}
		c.propose(ctx, 0, quorum.Machine(action.Term, action.Holder, action.Machine, action.TTL))
	case lease.ProposeRelease:
		c.propose(ctx, action.Term, quorum.Release(action.Term, action.Holder, action.Why))
	case lease.ProposeInSync:
		c.proposeInOrder(ctx, quorum.InSync(action.Term, action.Nodes, action.Confirmers, action.Tenure))
	case lease.ProposeResumed:
		c.propose(ctx, 0, quorum.Resumed(action.Epoch))
	}
}

// propose hands a command to raft in the background, and tells the arbiter's state machine if it is certainly not
// committed. Only two errors prove that: the agreed state refused the command, or raft did not take it into its log.
// After any other error the command may still appear in the agreed state.
// term names the pending grant or release that such a failure cancels; 0 = the command is neither.
func (c *controller) propose(ctx context.Context, term uint64, cmd quorum.Command) {
	c.runInBackground(ctx, c.timings.TTL, func(ctx context.Context) {
		err := c.quorum.Apply(ctx, cmd)
		if err == nil {
			return
		}
		c.log.Warn("proposal not committed", "op", cmd.Op, "term", term, "err", err)
		var refused *quorum.Refused
		notTaken := errors.Is(err, quorum.ErrNotTaken)
		if notTaken { // raft is busy or changing its leader; without a pause the arbiter would retry at once
			wait.For(c.runCtx, c.timings.RenewInterval()/4)
		}
		if notTaken || errors.As(err, &refused) {
			c.post(c.runCtx, lease.Proposed{Term: term, Refused: true})
		}
	})
}

// writeLeaseFile writes the lease to the file that the fence and the units' ExecCondition read.
func (c *controller) writeLeaseFile(term uint64, deadline lease.Time) {
	mayStartUnits := c.holder.MayStart() && !c.dataCheck.due.Load()
	if err := c.host.LeaseFile.Write(term, deadline, mayStartUnits); err != nil {
		c.log.Error("lease not noted: the fence acts on the older one", "term", term, "err", err)
		return
	}
	c.writtenDeadline = deadline
}

// clearLease removes the lease file and lifts the kernel fence. If keepsFence is true, it closes the fence instead.
func (c *controller) clearLease(ctx context.Context) {
	if c.keepsFence() {
		c.kernelFence.setDeadline(ctx, c.clock())
	} else {
		c.kernelFence.setDeadline(ctx, 0)
	}
	c.writtenDeadline = 0
	if err := c.host.LeaseFile.Remove(); err != nil {
		c.log.Error("lease note not removed", "err", err)
	}
}

// demote has the executor stop the control plane. If this agent cannot stop it, the lease watch does.
func (c *controller) demote(ctx context.Context, action lease.Demote) {
	c.log.Warn("stopping the control plane", "term", action.Term, "why", action.Why)
	c.recordEvent("stops its control plane: %s", action.Why)
	c.dataCheck.abort()
	c.pendingTerm = 0
	c.setMayOutlastLease(false)
	if deadline := c.holder.Deadline(); deadline > 0 {
		c.writeLeaseFile(action.Term, deadline) // the holder may no longer start units, and the file now says so
		c.kernelFence.reapply(ctx)              // in case the firewall was flushed
	}
	c.executor.demote(action.Term)
}

// promotePending starts the promotion for pendingTerm if this host's raft has reached that term; otherwise step calls
// it again with the next agreed state. A holder that has just booted can get a lease while it knows its term only from
// disk, but ownDatastoreIsNewest needs the whole agreed state.
func (c *controller) promotePending() {
	if c.pendingTerm == 0 || c.fact.Term < c.pendingTerm {
		return
	}
	term := c.pendingTerm
	c.pendingTerm = 0
	c.promoteIfNewest(term, c.ownDatastoreIsNewest(term))
}

// ownDatastoreIsNewest reports whether this host should serve term from the datastore at the control plane's own
// path. False means that it should serve its replica.
func (c *controller) ownDatastoreIsNewest(term uint64) bool {
	ownTerm := c.journal.LoadOwnTerm()
	servedTerm := c.fact.ServedTerm
	switch {
	case ownTerm == term: // this host has already installed the datastore for term
		return true
	case ownTerm > 0 && ownTerm >= servedTerm: // the datastore is as new as that of the last master that served
		return true
	case ownTerm > 0 && ownTerm+1 == servedTerm && c.comparer.LacksReplica(): // the next master sent this host no replica (R5)
		return true
	case servedTerm == 0: // no master ever served
		return c.lastOwnRevision() > 0 || !c.host.Follower.Position().Complete
	case c.journal.Lost() && servedTerm == term: // the journal is damaged, but the voters recorded that this host served
		return c.lastOwnRevision() > 0
	}
	// This includes a new host with the master's name. Its journal is absent, not lost, and its own datastore
	// never belonged to the term.
	return false
}
