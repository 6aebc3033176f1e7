// Package membership decides who belongs to the cluster and who votes.
//
// It knows the members as gossip shows them, what each member declares about itself, and the roster.
// It changes the Raft servers, the gossip pool, and three files in the state directory: departed (this
// host has left), removed.json (this host was removed, or has left, and stays out) and promises.json (what
// voters confirmed). It also puts away the folder of Raft of a host that has lost its vote.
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

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/wired"
	"relevo.dev/relevo/systemd"
)

// Manager looks after the members and the voters, and after this host's own membership.
type Manager struct {
	cluster        *cluster.Directory
	node           string
	log            *slog.Logger
	audit          *audit.Auditor
	host           *host.Host
	notify         *systemd.Notifier
	timeline       *timeline.Log
	applyTrust     func(t quorum.Trust) error
	arbiterReady   func(ctx context.Context) error
	foundRunning   func() bool
	gossipTags     func(ctx context.Context)
	handOver       func(ctx context.Context, why string)
	hasCAKey       func(ctx context.Context, node string) bool
	keepsSpareKey  func(node string) bool
	membersChanged func(ms []gossip.Member)
	othersView     func(ctx context.Context) cluster.View
	phase          func() lease.Phase
	post           func(ctx context.Context, ev lease.Event)
	ready          func(ctx context.Context) error
	statusLine     func() string

	wake        chan struct{}           // buffered by one, see Wake
	leaving     atomic.Bool             // this host leaves the cluster, or has left
	removal     atomic.Pointer[Removal] // nil = this host was not removed, as far as it knows
	bootChecked atomic.Bool             // see checkAfterBoot
	departure   departure
	promises    promises
	departed    chan Removal // buffered by one: this host has left, see watchRemoval

	mu           sync.Mutex
	declarations map[string]Declaration // by member; only the arbiter asks for them
	goodbyes     map[string]time.Time   // when each member said that it leaves
}

// Config holds what a [Manager] needs.
type Config struct {
	Cluster  *cluster.Directory
	Audit    *audit.Auditor
	Host     *host.Host `wired:"optional"` // nil = this host is no candidate
	Notify   *systemd.Notifier
	Timeline *timeline.Log
	// ApplyTrust puts in force what the voters agreed on about members and keys.
	ApplyTrust func(t quorum.Trust) error
	// ArbiterReady returns an error until the arbiter has taken up its office.
	ArbiterReady func(ctx context.Context) error
	// FoundRunning reports whether the control plane ran already when the agent started.
	FoundRunning func() bool
	// GossipTags publishes the present state of this host in its gossip tags.
	GossipTags func(ctx context.Context)
	// HandOver gives the term back, if this host is the master, so that a standby takes over.
	HandOver func(ctx context.Context, why string)
	// HasCAKey makes a member prove that it has the CA's key.
	HasCAKey func(ctx context.Context, node string) bool
	// KeepsSpareKey reports whether a host without a vote keeps the CA's key.
	KeepsSpareKey func(node string) bool
	// MembersChanged tells the hooks about the members as they are now.
	MembersChanged func(ms []gossip.Member)
	// OthersView asks the other members for the state that the voters agreed on.
	OthersView func(ctx context.Context) cluster.View
	Phase      func() lease.Phase
	// Post gives an event to the state machines of the lease.
	Post func(ctx context.Context, ev lease.Event)
	// Ready returns nil as soon as this host is a working member.
	Ready func(ctx context.Context) error
	// StatusLine returns the status in one line, for `systemctl status`.
	StatusLine func() string
}

// New makes a Manager.
func New(c Config) *Manager {
	wired.Check(c)
	return &Manager{
		cluster:        c.Cluster,
		node:           c.Cluster.Config.Node,
		log:            c.Cluster.Log,
		audit:          c.Audit,
		host:           c.Host,
		notify:         c.Notify,
		timeline:       c.Timeline,
		applyTrust:     c.ApplyTrust,
		arbiterReady:   c.ArbiterReady,
		foundRunning:   c.FoundRunning,
		gossipTags:     c.GossipTags,
		handOver:       c.HandOver,
		hasCAKey:       c.HasCAKey,
		keepsSpareKey:  c.KeepsSpareKey,
		membersChanged: c.MembersChanged,
		othersView:     c.OthersView,
		phase:          c.Phase,
		post:           c.Post,
		ready:          c.Ready,
		statusLine:     c.StatusLine,
		wake:           make(chan struct{}, 1),
		departure:      departure{busy: make(chan struct{}, 1)},
		departed:       make(chan Removal, 1),
	}
}

// Register mounts the calls with which members ask each other about membership.
func (m *Manager) Register(mux *rpc.Mux) {
	rpc.HandleGuests(mux, PathWho, m.handleWho)
	rpc.HandleGuests(mux, PathGoodbye, m.handleGoodbye)
	rpc.Handle(mux, PathDeclaration, m.handleDeclaration)
	rpc.Handle(mux, PathUnseat, m.handleUnseat)
	rpc.Handle(mux, PathShun, m.HandleShun)
	rpc.Handle(mux, PathPromise, m.handlePromise)
}

// Run looks after the members until ctx ends. It ends with [ErrRemoved] if this host was removed.
func (m *Manager) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, part := range []func(context.Context) error{m.watchMembers, m.questionMembers, m.watchRemoval, m.checkAfterBoot, m.keepPromises} {
		g.Go(func() error { return part(ctx) })
	}
	return g.Wait()
}
