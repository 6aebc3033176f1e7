package mastership

import (
	"context"
	"strings"
	"time"

	"relevo.dev/relevo/agent/cluster/peer"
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

// noteFailovers tells the arbiter's machine of automatic changes. One that this agent sees happen is dated by its
// monotonic clock, so no time of day decides. Only those from before have nothing but their time of day.
func (c *controller) noteFailovers(ctx context.Context) {
	now, history := c.clock(), c.quorum.State().History
	if c.arbiterSeen == 0 && c.quorum.Leader() != "" {
		c.arbiterSeen = now + 1
	}
	caughtUp := c.arbiterSeen != 0 && now > c.arbiterSeen+c.timings.Renew() // raft has replayed what was missed
	for _, change := range history {
		if change.Term <= c.counted {
			continue
		}
		c.counted = change.Term
		switch {
		case !caughtUp:
			c.missed, c.datedBy = change.Term, time.Time{}
		case change.Automatic:
			c.step(ctx, lease.FailedOver{Term: change.Term, At: now})
		}
	}
	c.dateMissed(ctx)
}

// dateMissed dates the automatic changes from before the start of this agent. It does so again when the cluster's time
// has become another: a host that boots knows only its own clock at first.
func (c *controller) dateMissed(ctx context.Context) {
	if c.missed == 0 {
		return
	}
	now, today := c.clock(), c.timeOfDay()
	zero := today.Add(-now) // it stays the same while the time only passes
	if zero.Sub(c.datedBy).Abs() < peer.ClocksAgree {
		return
	}
	c.datedBy = zero
	history := c.quorum.State().History
	for _, change := range history {
		if change.Term == c.missed && today.Before(change.At) { // the clock is behind: at least so much time has passed
			today = change.At
		}
	}
	for _, change := range history {
		if change.Automatic && change.Term <= c.missed {
			c.step(ctx, lease.FailedOver{Term: change.Term, At: now - min(today.Sub(change.At).Abs(), 2*time.Hour)})
		}
	}
}

// agreedState returns what the voters agreed on, for the machines.
func (c *controller) agreedState() lease.Fact {
	s := c.quorum.State()
	f := lease.Fact{
		Term: s.Term, Holder: s.Holder, Machine: s.Machine, Released: s.Released, TTL: s.TTL,
		Pause: lease.PausePhase(s.Pause.Phase), Epoch: s.Pause.Epoch,
		ServedTerm: s.Served, AcknowledgedTerm: s.Ack,
	}
	f.InSync, f.Confirmers = s.Synced()
	f.Tenure = s.Tenure()
	if n := len(s.History); n > 0 {
		f.Vacated = s.History[n-1].Term == s.Term && s.History[n-1].Released
	}
	voters := c.voters()
	f.Voters, f.Electorate = len(voters), strings.Join(voters, " ")
	return f
}

// voters lists the voters of the newest configuration that this host's raft has, by name.
func (c *controller) voters() (nodes []string) {
	servers, _ := c.quorum.Servers() // none, if raft has stopped
	for _, server := range servers {
		if server.Voter {
			nodes = append(nodes, server.Node)
		}
	}
	return nodes
}
