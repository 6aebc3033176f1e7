// Package reach finds out that this host can call the others, and cannot be called. Neither raft nor gossip notices
// that: their packets pass a firewall as replies, and their connections are older than it.
//
// It carries out the rules R1, R3 and R4 of package lease. It writes [cluster.Directory.Unreachable] and
// [cluster.Directory.APIPortBlocked], and moves the arbiter's role.
package reach

import (
	"context"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// Path is the route by which a host asks to be called back.
const Path = "/v1/callback"

const (
	connectLimit = 1300 * time.Millisecond // TCP repeats a lost SYN once in this time
	// callLimit is for a connection that exists. It is short, since a master may be waiting for its lease.
	callLimit = 500 * time.Millisecond
	// recheck is the pause between two checks of an unreachable host, and remembered how long the others believe one.
	recheck    = time.Second
	remembered = 10 * time.Second
)

// request asks for one kind of callback. An empty one is the callback.
type request struct {
	Connect     bool   `json:"connect,omitempty"`     // with a new connection
	Call        bool   `json:"call,omitempty"`        // with any connection
	Unreachable bool   `json:"unreachable,omitempty"` // the sender's last finding, for which nobody can ask it
	APIPort     uint16 `json:"api_port,omitempty"`    // with a new connection to this port
}

type reply struct {
	Reached bool `json:"reached"`
}

// Checker has this host called back, and calls the others back.
type Checker struct {
	cluster  *cluster.Directory
	leases   *mastership.Supervisor
	timeline *timeline.Log
	node     string
	hot      bool          // this host closes its API's port itself while it is a standby
	found    chan struct{} // this host has become unreachable
}

// New makes a Checker.
func New(c *cluster.Directory, h *host.Host, s *mastership.Supervisor, log *timeline.Log) *Checker {
	return &Checker{cluster: c, leases: s, timeline: log, node: c.Config.Node, hot: h != nil && h.AlwaysHot(), found: make(chan struct{}, 1)}
}

// Register mounts the callback.
func (c *Checker) Register(mux *rpc.Mux) { rpc.Handle(mux, Path, rpc.Members, c.callBack) }

func (c *Checker) callBack(ctx context.Context, from string, in request) (reply, error) {
	if _, err := c.cluster.Resolve(from); err != nil {
		return reply{}, err
	}
	var err error
	switch {
	case in.APIPort != 0:
		return c.knockAtAPI(ctx, from, in.APIPort)
	case in.Connect:
		err = c.cluster.Port.Knock(ctx, from, connectLimit)
		var until lease.Time
		if err != nil && in.Unreachable {
			until = c.cluster.Clock() + remembered
		}
		if from != c.node { // a copy of this host's card has its name
			c.cluster.SetUnreachable(from, until)
		}
	case in.Call:
		ctx, cancel := context.WithTimeout(ctx, callLimit)
		defer cancel()
		err = c.cluster.Port.PostJSON(ctx, from, Path, request{}, nil)
	}
	return reply{Reached: err == nil}, nil
}

// Run checks once in a lease, until ctx ends.
func (c *Checker) Run(ctx context.Context) error {
	if c.cluster.Config.Candidate == nil && !c.cluster.Config.Voter {
		return nil
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { c.watchRole(ctx) })
	wg.Go(func() { c.watchSilence(ctx) })
	pause := recheck
	for round := 0; wait.For(ctx, pause); round++ {
		pause = lease.Timings{TTL: c.cluster.Config.LeaseTTL}.ProbeInterval()
		unreachable := c.check(ctx, round, request{Connect: true, Unreachable: c.cluster.IsUnreachable(c.node)})
		if unreachable {
			pause = recheck
		}
		if ctx.Err() == nil {
			c.publish(unreachable)
			c.checkAPIPort(ctx, round)
		}
	}
	return nil
}

// check reports whether most callbacks of one kind fail. While all is well it asks one host in each round.
func (c *Checker) check(ctx context.Context, round int, req request) bool {
	others := c.otherServers()
	if len(others) == 0 {
		return false
	}
	if !req.Unreachable {
		if w, answered := c.ask(ctx, others[round%len(others)], req); answered && w.Reached {
			return false
		}
	}
	return lease.IsUnreachable(c.askAll(ctx, others, req, nil))
}

func (c *Checker) publish(unreachable bool) {
	switch {
	case unreachable == c.cluster.IsUnreachable(c.node):
	case unreachable:
		c.cluster.SetUnreachable(c.node, lease.Forever)
		c.cluster.Log.Warn("the other hosts cannot connect to this one: `sudo relevo doctor` lists the ports to open in its firewall")
		c.timeline.Note("finds that the others cannot connect to it")
		wait.Wake(c.found)
	default:
		c.cluster.SetUnreachable(c.node, 0)
		c.cluster.Log.Info("this host no longer counts as unreachable")
		c.timeline.Note("no longer counts as unreachable")
	}
}

// watchRole sleeps unless this host is unreachable.
func (c *Checker) watchRole(ctx context.Context) {
	for wait.On(ctx, c.found) {
		for c.cluster.IsUnreachable(c.node) && wait.For(ctx, callLimit/2) {
			if c.cluster.Quorum.IsLeader() {
				c.handOverIfDue(ctx)
			}
		}
	}
}

func (c *Checker) handOverIfDue(ctx context.Context) {
	if c.leases.Fencing(ctx) {
		return
	}
	q := c.cluster.Quorum
	asking, cancel := context.WithTimeout(ctx, 3*callLimit)
	defer cancel()
	witnesses := c.askAll(asking, c.otherServers(), request{Call: true}, nil)
	next := lease.NextArbiters(witnesses, len(c.cluster.VoterNames()), q.State().Holder)
	i := slices.IndexFunc(next, q.MayTransferTo)
	if i < 0 || c.leases.Fencing(ctx) { // That may have begun while the witnesses were asked.
		return
	}
	c.cluster.Log.Warn("another voter becomes the arbiter, because this host cannot be called", "to", next[i])
	c.timeline.Note("hands the arbiter's role to %s, because it cannot be called", next[i])
	ctx, cancel = context.WithTimeout(ctx, c.cluster.Config.LeaseTTL)
	defer cancel()
	if err := q.TransferTo(ctx, next[i]); err != nil {
		c.cluster.Log.Info("the next arbiter has not confirmed that it took over", "err", err)
	}
}

// otherServers lists the other voters and candidates, if this host is one.
func (c *Checker) otherServers() []quorum.Server {
	if !c.cluster.ReceivesRaftLog() {
		return nil
	}
	servers, _ := c.cluster.Quorum.Servers() // none, if raft has stopped
	return slices.DeleteFunc(servers, func(s quorum.Server) bool { return s.Node == c.node })
}

// askAll returns the servers that answer, in their order. reached, unless
// it is nil, is called at once for each callback that arrives.
func (c *Checker) askAll(ctx context.Context, servers []quorum.Server, req request, reached func()) []lease.Witness {
	witnesses := make([]lease.Witness, len(servers))
	var wg sync.WaitGroup
	for i, server := range servers {
		wg.Go(func() {
			witnesses[i], _ = c.ask(ctx, server, req)
			if witnesses[i].Reached && reached != nil {
				reached()
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(witnesses, func(w lease.Witness) bool { return w.Node == "" })
}

func (c *Checker) ask(ctx context.Context, server quorum.Server, req request) (w lease.Witness, answered bool) {
	var rep reply
	if c.cluster.Ask(ctx, server.Node, Path, req, &rep) != nil {
		return w, false
	}
	canLead := req.Call && server.Voter && c.cluster.Port.Knock(ctx, server.Node, callLimit) == nil
	return lease.Witness{Node: server.Node, Reached: rep.Reached, CanLead: canLead}, true
}
