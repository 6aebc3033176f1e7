// Package membership decides who belongs to the cluster and who votes.
//
// It knows the members as gossip shows them, what each member declares about itself, and the roster.
// It changes the Raft servers, the gossip pool, and three files in the state directory: departed (this
// host has left), removed.json (this host was removed, or has left, and stays out) and promises.json (what
// voters confirmed). It also puts away the directory of Raft of a host that has lost its vote.
//
//	remove.go        the arbiter removes a member
//	removal.go       the signed statement about it
//	refused.go       a host learns that it was removed
//	removedagent.go  what is left of its agent then
//
// Data comes in from the gossip pool, from the calls of other members (see [Manager.Register]) and
// from people's orders. It goes out as commands to the quorum, as calls to other members, and as
// events for the lease. If this host was removed, [Manager.Run] ends with [ErrRemoved], and a
// [RemovedAgent] takes the place of the agent.
package membership

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/events"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/switchover"
	"relevo.dev/relevo/agent/failover/synchronous"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/membership/trust"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/systemd"
)

// Manager looks after the members and the voters, and after this host's own membership.
type Manager struct {
	cluster    *cluster.Directory
	node       string
	log        *slog.Logger
	audit      *audit.Auditor
	host       *host.Host
	notify     *systemd.Notifier
	timeline   *timeline.Log
	events     *events.Notifier
	mastership *mastership.Supervisor
	switcher   *switchover.Switcher
	guard      *synchronous.Guard
	trust      *trust.Registrar

	leaving    atomic.Bool             // this host leaves the cluster, or has left
	removal    atomic.Pointer[Removal] // nil = this host was not removed, as far as it knows
	departure  departure
	watermarks watermarks
	departed   chan Removal // buffered by one: this host has left, see watchRemoval

	tend       chan struct{} // wakes the autopilot
	stopping   atomic.Bool   // the agent stops
	expelling  atomic.Int32  // removals under way
	movingVote wait.Mutex

	mu           sync.Mutex
	declarations map[string]Declaration // by member; only the arbiter asks for them
	goodbyes     map[string]time.Time   // when each member said that it leaves
}

// Config holds what a [Manager] needs.
type Config struct {
	Cluster    *cluster.Directory
	Audit      *audit.Auditor
	Host       *host.Host // nil = this host is no candidate
	Notify     *systemd.Notifier
	Timeline   *timeline.Log
	Events     *events.Notifier
	Mastership *mastership.Supervisor
	Switcher   *switchover.Switcher
	Guard      *synchronous.Guard
	Trust      *trust.Registrar
}

// New makes a Manager.
func New(c Config) *Manager {
	return &Manager{cluster: c.Cluster, node: c.Cluster.Config.Node, log: c.Cluster.Log, audit: c.Audit, host: c.Host, notify: c.Notify, timeline: c.Timeline,
		events: c.Events, mastership: c.Mastership, switcher: c.Switcher, guard: c.Guard, trust: c.Trust,
		departure: departure{busy: make(chan struct{}, 1)}, departed: make(chan Removal, 1), tend: make(chan struct{}, 1)}
}

// Orders lists what people may order about members.
func (m *Manager) Orders() []api.Action {
	return []api.Action{{Verb: api.VerbLeave, On: api.OnThisHost, Do: m.orderLeave}, {Verb: api.VerbRemove, Do: m.Remove}, {Verb: api.VerbReplace, Do: m.Replace}}
}

// Register mounts the calls with which members ask each other about membership.
func (m *Manager) Register(mux *rpc.Mux) {
	mux.Port.Why = m.Verdict
	rpc.Handle(mux, PathWho, rpc.Anybody, m.handleWho)
	rpc.Handle(mux, PathGoodbye, rpc.Anybody, m.handleGoodbye)
	rpc.Handle(mux, PathDeclaration, rpc.Members, m.handleDeclaration)
	rpc.Handle(mux, PathUnseat, rpc.Servers, m.handleUnseat)
	rpc.Handle(mux, PathShun, rpc.Members, m.HandleShun)
	rpc.Handle(mux, PathWatermark, rpc.Members, m.handleWatermark)
}

// Run looks after the members until ctx ends. It ends with [ErrRemoved] if this host was removed.
func (m *Manager) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, part := range []func(context.Context) error{m.watchMembers, m.questionMembers, m.watchRemoval, m.checkAfterBoot, m.exchangeWatermarks} {
		g.Go(func() error { return part(ctx) })
	}
	return g.Wait()
}
