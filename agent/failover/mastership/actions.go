package mastership

import (
	"context"
	"errors"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

func (c *controller) doAll(ctx context.Context, actions []lease.Action) {
	for _, a := range actions {
		c.do(ctx, a)
	}
}

// do carries out an action of either machine, or hands it to the executor.
func (c *controller) do(ctx context.Context, a lease.Action) {
	switch a := a.(type) {
	// The holder's machine.
	case lease.SendRenewal:
		c.sendRenewal(ctx, a)
	case lease.AskPledges:
		c.askPledges(ctx, a)
	case lease.SetLease:
		c.kernelFence.set(ctx, a.Deadline)
		c.writeLeaseNote(a.Term, a.Deadline)
	case lease.ClearLease:
		if c.keepsFence() {
			c.kernelFence.set(ctx, c.clock())
		} else {
			c.kernelFence.set(ctx, 0)
		}
		c.noted = 0
		if err := c.host.LeaseFile.Remove(); err != nil {
			c.log.Error("lease note not removed", "err", err)
		}
	case lease.Promote:
		if a.Late {
			c.executor.distrustWatch()
		}
		c.pendingTerm, c.wentDown = a.Term, false
		c.promotePending()
	case lease.Demote:
		c.demote(ctx, a)
	case lease.Kill:
		c.log.Warn("killing the control plane", "term", a.Term, "why", a.Why)
		c.note("kills its control plane: %s", a.Why)
		c.executor.kill()
	case lease.Release:
		c.releaseTerm(ctx, a)

	// The arbiter's machine.
	case lease.Confirm:
		c.confirm(ctx, a)
	case lease.Ack:
		c.reply(a.ID, answer{ok: true, stepDown: a.StepDown, stay: a.Stay})
	case lease.Refuse:
		c.reply(a.ID, answer{why: a.Why})
	case lease.Fence:
		c.fenceHolder(ctx, a)
	case lease.Blocked:
		c.log.Error("the master is lost and nobody is promoted", "term", a.Term, "why", a.Why)
		c.note("promotes nobody: %s", a.Why)
	case lease.Propose:
		c.log.Warn("giving the next term", "term", a.Term, "holder", a.Holder, "automatic", a.Automatic, "why", a.Reason)
		c.note("gives term %d to %s: %s", a.Term, a.Holder, a.Reason)
		c.propose(ctx, a.Term, quorum.Grant(a.Term, a.Holder, a.Machine, a.TTL, a.Reason, a.Automatic, a.Fenced, a.By, a.Notes))
	case lease.ProposeMachine:
		if a.Machine != c.fact.Machine {
			c.log.Warn("the holder is another machine of its name now", "term", a.Term, "holder", a.Holder)
			c.note("notes that %s is another machine now", a.Holder)
		}
		c.propose(ctx, 0, quorum.Machine(a.Term, a.Holder, a.Machine, a.TTL))
	case lease.ProposeRelease:
		c.propose(ctx, a.Term, quorum.Release(a.Term, a.Holder, a.Why))
	case lease.ProposeInSync:
		c.proposeInOrder(ctx, quorum.InSync(a.Term, a.Nodes, a.Confirmers, a.Tenure))
	case lease.ProposeResumed:
		c.propose(ctx, 0, quorum.Resumed(a.Epoch))
	}
}

// propose hands a command to raft. Only two errors prove that it is not committed: the agreed state
// refused it, or raft did not take it into its log. After any other error the state shows it later, or
// does not.
func (c *controller) propose(ctx context.Context, term uint64, cmd quorum.Command) {
	c.background(ctx, c.timings.TTL, func(ctx context.Context) {
		err := c.quorum.Apply(ctx, cmd)
		if err == nil {
			return
		}
		c.log.Warn("proposal not committed", "op", cmd.Op, "term", term, "err", err)
		var refused *quorum.Refused
		notTaken := errors.Is(err, quorum.ErrNotTaken)
		if notTaken { // the cause lasts a moment
			wait.For(c.base, c.timings.Renew()/4)
		}
		if notTaken || errors.As(err, &refused) {
			c.post(c.base, lease.Proposed{Term: term, Refused: true})
		}
	})
}

// writeLeaseNote writes the lease where the fence and the units' ExecCondition read it.
func (c *controller) writeLeaseNote(term uint64, deadline lease.Time) {
	if err := c.host.LeaseFile.Write(term, deadline, c.holder.MayStart() && !c.data.due.Load()); err != nil {
		c.log.Error("lease not noted: the fence acts on the older one", "term", term, "err", err)
		return
	}
	c.noted = deadline
}

// demote has the executor stop the control plane. The lease watch does so if this agent cannot.
func (c *controller) demote(ctx context.Context, a lease.Demote) {
	c.log.Warn("stopping the control plane", "term", a.Term, "why", a.Why)
	c.note("stops its control plane: %s", a.Why)
	c.data.abort()
	c.pendingTerm = 0
	c.allowWait(false)
	if deadline := c.holder.Deadline(); deadline > 0 {
		c.writeLeaseNote(a.Term, deadline) // from here on the note forbids starting units
		c.kernelFence.restore(ctx)
	}
	c.executor.demote(a.Term)
}

// promotePending has the executor promote this host as soon as its own raft knows the term. The
// arbiter may renew the lease of a holder that has just booted and knows its term from disk alone:
// ownIsNewest cannot judge before raft has caught up.
func (c *controller) promotePending() {
	if c.pendingTerm == 0 || c.fact.Term < c.pendingTerm {
		return
	}
	term := c.pendingTerm
	c.pendingTerm = 0
	c.promoteIfNewest(term, c.ownIsNewest(term))
}

// ownIsNewest reports whether to serve the datastore at the control plane's own path in term, and not
// the copy.
func (c *controller) ownIsNewest(term uint64) bool {
	own, served := c.journal.Own(), c.fact.ServedTerm
	switch {
	case own == term: // this host has put it there for term already
		return true
	case own > 0 && own >= served: // it is as new as that of the last master that served
		return true
	case own > 0 && own+1 == served && c.comparer.LacksReplica(): // it precedes a master that gave it none (R5)
		return true
	case served == 0: // no master ever served
		return c.lastOwnRevision() > 0 || !c.host.Follower.Position().Complete
	case c.journal.Lost() && served == term: // the voters know what the journal does not: this host served
		return c.lastOwnRevision() > 0
	}
	// A new host under the name of the master has no journal either, but has lost none: its own
	// datastore was never that of the term.
	return false
}
