package mastership

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// observeQuorum turns what raft knows into events.
func (c *controller) observeQuorum(ctx context.Context) {
	led := uint64(0)
	if c.quorum.IsLeader() {
		led = c.quorum.RaftTerm()
	}
	// The raft term differs if leadership was lost and won again between two looks.
	if c.ledTerm != 0 && led != c.ledTerm {
		c.log.Info("this host is no longer the arbiter", "raft_term", c.ledTerm)
		c.note("is no longer the arbiter")
		c.step(ctx, lease.Lost{})
	}
	c.noteFailovers(ctx)
	c.step(ctx, c.agreedState())
	if led != 0 && led != c.ledTerm {
		c.log.Info("this host is the arbiter", "raft_term", led)
		c.note("is the arbiter now, elected in raft term %d", led)
		c.step(ctx, lease.Led{})
	}
	c.ledTerm = led
	if leader := c.quorum.Leader(); leader != c.leader {
		c.leader = leader
		switch leader {
		case "":
			c.note("knows no arbiter")
		case c.node:
		default:
			c.note("takes %s for the arbiter", leader)
			c.lastLeader = leader
		}
		if leader != "" && c.host != nil {
			c.step(ctx, lease.ArbiterKnown{})
		}
	}
}

// noteFailovers tells the arbiter's machine of automatic changes that it does not know yet. For those
// before the start of this agent the age comes from the wall clock. A clock that is wrong makes them
// count for an hour at most.
func (c *controller) noteFailovers(ctx context.Context) {
	for _, change := range c.quorum.State().History {
		if change.Term <= c.counted {
			continue
		}
		c.counted = change.Term
		if age := time.Since(change.At); change.Automatic && age < time.Hour {
			c.step(ctx, lease.FailedOver{Term: change.Term, At: c.clock() - max(0, age)})
		}
	}
}

// agreedState returns what the voters agreed on, for the machines.
func (c *controller) agreedState() lease.Fact {
	s := c.quorum.State()
	f := lease.Fact{
		Term: s.Term, Holder: s.Holder, Machine: s.Machine, Released: s.Released, TTL: s.TTL,
		Pause: lease.PausePhase(s.Pause.Phase), Epoch: s.Pause.Epoch,
		InSync: s.InSync, ServedTerm: s.Served, AcknowledgedTerm: s.Ack,
	}
	if servers, err := c.quorum.Servers(); err == nil {
		for _, server := range servers {
			if server.Voter {
				f.Voters++
			}
		}
	}
	return f
}
