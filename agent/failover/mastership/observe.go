package mastership

import (
	"context"
	"strings"
	"time"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/lease"
)

// observeQuorum reads raft's state and gives the state machines an event for each change: this host has become or
// ceased to be the arbiter, the agreed state is new, or another arbiter is known.
func (c *controller) observeQuorum(ctx context.Context) {
	ledRaftTerm := uint64(0)
	if c.quorum.IsLeader() {
		ledRaftTerm = c.quorum.RaftTerm()
	}
	// The raft term differs if leadership was lost and won again between two calls.
	if c.ledRaftTerm != 0 && ledRaftTerm != c.ledRaftTerm {
		c.log.Info("this host is no longer the arbiter", "raft_term", c.ledRaftTerm)
		c.recordEvent("is no longer the arbiter")
		c.step(ctx, lease.Lost{})
	}
	c.reportFailovers(ctx)
	c.step(ctx, c.agreedState())
	if ledRaftTerm != 0 && ledRaftTerm != c.ledRaftTerm {
		c.log.Info("this host is the arbiter", "raft_term", ledRaftTerm)
		c.recordEvent("is the arbiter now, elected in raft term %d", ledRaftTerm)
		c.step(ctx, lease.Led{})
		c.leader = "" // it was known as the leader before it could answer, so its own holder asks again
	}
	c.ledRaftTerm = ledRaftTerm
	c.observeLeader(ctx)
}

// observeLeader records a change of the arbiter, and has a holder renew at once when there is a new one.
func (c *controller) observeLeader(ctx context.Context) {
	leader := c.quorum.Leader()
	if leader == c.leader {
		return
	}
	c.leader = leader
	if leader == "" {
		c.recordEvent("knows no arbiter")
		return
	}
	if leader != c.node {
		c.recordEvent("takes %s for the arbiter", leader)
		c.lastLeader = leader
	}
	if c.host != nil {
		c.step(ctx, lease.ArbiterKnown{})
	}
}

// reportFailovers gives the arbiter's state machine the time of each new automatic failover, for its backoff. A failover
// that this agent sees happen is dated by the monotonic clock. Earlier ones are left to dateMissedFailovers.
func (c *controller) reportFailovers(ctx context.Context) {
	now := c.clock()
	history := c.quorum.State().History
	if c.arbiterSeenAt == 0 && c.quorum.Leader() != "" {
		c.arbiterSeenAt = now + 1 // never 0, which means "not yet"
	}
	caughtUp := c.arbiterSeenAt != 0 && now > c.arbiterSeenAt+c.timings.RenewInterval() // raft has replayed what was missed
	for _, change := range history {
		if change.Term <= c.seenTerm {
			continue
		}
		c.seenTerm = change.Term
		switch {
		case !caughtUp:
			c.missedTerm = change.Term
			c.datingOrigin = time.Time{}
		case change.Automatic:
			c.step(ctx, lease.FailedOver{Term: change.Term, At: now})
		}
	}
	c.dateMissedFailovers(ctx)
}

// maxFailoverAge caps the age that is assumed for a failover from before the start of this agent.
const maxFailoverAge = 2 * time.Hour

// dateMissedFailovers converts the times of automatic failovers from before the start of this agent to the monotonic
// clock, and gives them to the arbiter's state machine. It repeats that when the cluster's time jumps: a host that boots
// knows only its own clock at first.
func (c *controller) dateMissedFailovers(ctx context.Context) {
	if c.missedTerm == 0 {
		return
	}
	now := c.clock()
	today := c.timeOfDay()
	origin := today.Add(-now) // it stays the same unless the time of day jumps
	if origin.Sub(c.datingOrigin).Abs() < peer.ClocksAgree {
		return
	}
	c.datingOrigin = origin
	history := c.quorum.State().History
	for _, change := range history {
		if change.Term == c.missedTerm && today.Before(change.At) { // this host's clock is behind the history
			today = change.At
		}
	}
	for _, change := range history {
		if change.Automatic && change.Term <= c.missedTerm {
			age := min(today.Sub(change.At).Abs(), maxFailoverAge)
			c.step(ctx, lease.FailedOver{Term: change.Term, At: now - age})
		}
	}
}

// agreedState returns what the voters agreed on, for the state machines.
func (c *controller) agreedState() lease.Fact {
	state := c.quorum.State()
	fact := lease.Fact{
		Term:             state.Term,
		Holder:           state.Holder,
		Machine:          state.Machine,
		Released:         state.Released,
		TTL:              state.TTL,
		Pause:            lease.PausePhase(state.Pause.Phase),
		Epoch:            state.Pause.Epoch,
		ServedTerm:       state.Served,
		AcknowledgedTerm: state.Ack,
	}
	fact.InSync, fact.Confirmers = state.Synced()
	fact.Tenure = state.Tenure()
	if n := len(state.History); n > 0 {
		last := state.History[n-1]
		fact.Vacated = last.Term == state.Term && last.Released
	}
	voters := c.voters()
	fact.Voters = len(voters)
	fact.Electorate = strings.Join(voters, " ")
	return fact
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
