// Package mastership carries out what package lease decides. On a candidate it starts and stops the
// control plane. Nothing else does, except the fence and the agent of a removed host. On the arbiter it renews leases and gives terms to hosts.
//
// It knows the state machines of the lease ([lease.Holder] and [lease.Arbiter]), the promotion under
// way, and what is wrong with a master's API, disk and virtual IP. It touches the control plane, its
// datastore, the virtual IP and the note of the lease through package host, and it proposes terms to
// the quorum.
//
// Data goes one way:
//
//	observe  Calls of other agents, changes in the quorum, and what the [Supervisor] and the executor
//	         find out become a [lease.Event] each, for the controller.
//	decide   The controller gives the event to the state machines, which answer with actions.
//	act      The controller carries out an action, or has the executor do so. The result comes back
//	         as an event.
//
// A renewal, from the holder to the arbiter and back:
//
//  1. The holder's machine asks for [lease.SendRenewal]. sendRenewal calls the arbiter.
//  2. There, renew turns the call into a [lease.Renewal]. The arbiter's machine asks for
//     [lease.Confirm]: a majority of the voters must say that this host is still the arbiter.
//  3. The arbiter's machine decides: [lease.Ack] or [lease.Refuse]. reply hands that to renew, which
//     answers the call.
//  4. On the holder the answer becomes [lease.Acked] or [lease.NotRenewed]. After an Acked the
//     holder's machine extends the lease with [lease.SetLease], which goes into the note that the
//     fence reads. The first one of a term also brings [lease.Promote], for the executor.
//
// A new check of the master belongs in reasonToLeave: the arbiter learns of its result with the next
// renewal and decides whether the master steps down. A check that every host needs is a condition of
// package health.
package mastership

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/wired"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/systemd"
)

// Supervisor runs the controller and the executor, watches a master's API, disk and virtual IP, and
// tells the other rooms where this host stands.
type Supervisor struct {
	cluster            *cluster.Directory
	node               string
	log                *slog.Logger
	audit              *audit.Auditor
	exit               func(code int)
	fence              func(ctx context.Context, o FenceOrder) error
	host               *host.Host
	journal            *takeover.Journal
	monitor            *health.Monitor
	notify             *systemd.Notifier
	probeAPI           func(ctx context.Context, target string) error
	timeline           *timeline.Log
	lastOwnRevision    func() uint64
	phaseChanged       func()
	recovering         func() bool
	refreshOwnRevision func(ctx context.Context)
	timeHandOver       func(p lease.Phase)
	successor          func(ctx context.Context) string

	controller *controller
	executor   *executor // nil on a host that is no candidate

	lastTurn   atomic.Int64  // when the controller's loop turned last
	servedTerm atomic.Uint64 // term whose datastore this host gives to standbys; 0 = none
	changes    changeCount
	adopted    bool // the control plane ran already when the agent started

	Failures  failures
	steps     atomic.Pointer[[]takeover.StepRecord]
	lostNodes atomic.Pointer[[]string] // hosts whose Node objects are marked as lost

	trouble  atomic.Pointer[trouble] // of this master; nil = none
	apiError atomic.Pointer[string]  // see APIError
	workedAt atomic.Int64            // when the API last worked, by the lease's clock
}

// Config holds what a [Supervisor] needs.
type Config struct {
	Cluster *cluster.Directory
	Audit   *audit.Auditor
	// Exit ends the process.
	Exit func(code int)
	// Fence switches a lost master off; nil = the program of fence.command does.
	Fence   func(ctx context.Context, o FenceOrder) error `wired:"optional"`
	Host    *host.Host                                    `wired:"optional"` // nil = this host is no candidate
	Journal *takeover.Journal
	Monitor *health.Monitor
	Notify  *systemd.Notifier
	// ProbeAPI asks the API at an address and port whether it works; nil = over https.
	ProbeAPI func(ctx context.Context, target string) error `wired:"optional"`
	Timeline *timeline.Log
	// Drain holds a release back until a standby has everything. It returns what to release then,
	// and false if another call of it is under way.
	Drain func(ctx context.Context, r lease.Release) (lease.Release, bool)
	// MayRequestLease reports whether this host has asked the members after its start, and may ask for a lease.
	MayRequestLease func() bool
	// HoldsTerm reports whether a switchover from this host keeps a term from running out.
	HoldsTerm func(term uint64) bool
	// LastOwnRevision returns the newest revision of this host's own datastore, as last read; 0 = none.
	LastOwnRevision func() uint64
	// PhaseChanged is called on a candidate after each turn of the controller, also in the same phase.
	PhaseChanged func()
	// Recovering reports whether this host is about to go on as the only voter.
	Recovering func() bool
	// RefreshOwnRevision reads what LastOwnRevision returns.
	RefreshOwnRevision func(ctx context.Context)
	// Report returns what this host tells the arbiter of itself.
	Report func(now lease.Time, phase lease.Phase, active bool) lease.CandidateReport
	// Successor asks the arbiter which host would follow this one now; "" = none, or it does not tell.
	Successor func(ctx context.Context) string
	// TimeHandOver measures how long a planned change takes. It is called together with PhaseChanged.
	TimeHandOver func(p lease.Phase)
}

// New makes a Supervisor with its controller and, on a candidate, its executor.
func New(c Config) *Supervisor {
	wired.Check(c)
	s := &Supervisor{
		cluster:            c.Cluster,
		node:               c.Cluster.Config.Node,
		log:                c.Cluster.Log,
		audit:              c.Audit,
		exit:               c.Exit,
		fence:              c.Fence,
		host:               c.Host,
		journal:            c.Journal,
		monitor:            c.Monitor,
		notify:             c.Notify,
		probeAPI:           c.ProbeAPI,
		timeline:           c.Timeline,
		lastOwnRevision:    c.LastOwnRevision,
		phaseChanged:       c.PhaseChanged,
		recovering:         c.Recovering,
		refreshOwnRevision: c.RefreshOwnRevision,
		timeHandOver:       c.TimeHandOver,
		successor:          c.Successor,
	}
	if c.Host != nil {
		s.executor = s.newExecutor()
	}
	s.controller = newController(controllerConfig{
		node:            s.node,
		machine:         c.Cluster.Machine,
		timings:         lease.Timings{TTL: c.Cluster.Config.LeaseTTL},
		policy:          Policy(c.Cluster.Config),
		clock:           c.Cluster.Clock,
		log:             s.log,
		note:            c.Timeline.Note,
		remoteArbiter:   c.Cluster.Arbiter,
		host:            c.Host,
		executor:        s.executor,
		journal:         c.Journal,
		turned:          s.turned,
		stateCommitted:  s.stateCommitted,
		phaseMoved:      s.phaseMoved,
		fence:           s.switchOff,
		fenceLimit:      s.fenceLimit,
		masterTrouble:   s.masterTrouble,
		mayRequestLease: c.MayRequestLease,
		report:          c.Report,
		lastOwnRevision: c.LastOwnRevision,
		holdsTerm:       c.HoldsTerm,
		drain:           c.Drain,
	})
	return s
}

func (s *Supervisor) newExecutor() *executor {
	cfg := s.cluster.Config
	return newExecutor(executorConfig{
		takeover: takeover.New(takeover.Config{
			ControlPlane: s.host.ControlPlane, Data: s.host.Data, Address: s.host.Address, API: s.host.API, Cluster: s.host.Kubernetes,
			StartTimeout: cfg.Candidate.ControlPlane.API.StartTimeout, StopGrace: cfg.LeaseTTL / 3, Relief: s.relief, Journal: s.journal, Log: s.log,
		}),
		follower:         s.host.Follower,
		guard:            s.host.KillTimer,
		hot:              s.host.Hot,
		clock:            s.cluster.Clock,
		log:              s.log,
		post:             s.Post,
		promoted:         s.promoted,
		promotionFailed:  s.promotionFailed,
		stopped:          s.refreshOwnRevision,
		succession:       s.succession,
		settled:          s.settled,
		awaitOtherMaster: func(ctx context.Context) error { _, err := s.cluster.OtherMaster(ctx); return err },
	})
}

// Register mounts the calls about the lease.
func (s *Supervisor) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathRenew, s.controller.renew)
	rpc.Handle(mux, PathReport, s.handleReport)
	rpc.Handle(mux, PathRelease, s.controller.handleRelease)
	rpc.Handle(mux, PathRaftTerm, s.controller.handleRaftTerm)
	rpc.Handle(mux, PathNote, s.handleNote)
	rpc.Handle(mux, PathProbe, s.handleProbe)
}

// Connect gives the controller the quorum and the port for calls. Both are made after the
// Supervisor, and before [Supervisor.Prepare].
func (s *Supervisor) Connect() { s.controller.connect(s.cluster.Quorum, s.cluster.Port) }

// Prepare finds out what runs on this host and what an earlier process of this boot left behind,
// and makes the holder's machine from it.
func (s *Supervisor) Prepare(ctx context.Context) error {
	if s.host == nil {
		return nil
	}
	if err := s.host.Prepare(ctx); err != nil {
		return err
	}
	active, err := s.host.ControlPlane.AnyActive(ctx)
	if err != nil {
		return err
	}
	s.adopted = active
	noted, err := s.host.LeaseNote.Read()
	if err != nil {
		// A damaged note is no lease; what runs is stopped as soon as the state is known.
		s.log.Error("the note of the lease cannot be read", "err", err)
	}
	if err := s.executor.takeover.Recover(ctx); err != nil {
		s.log.Warn("what an earlier promotion did is not known", "err", err)
	}
	s.refreshOwnRevision(ctx)
	s.controller.resume(noted, active, s.cluster.TermAtStart)
	if s.host.Address != nil && !active {
		// A crash left the virtual IP here. Without the lease it is not this host's.
		if err := s.host.Address.Release(ctx); err != nil {
			s.log.Error("left-over virtual IP not removed", "err", err)
		}
	}
	s.log.Info("candidate", "control_plane_active", active, "lease_term", noted.Term, "known_term", s.cluster.TermAtStart.Term, "own_revision", s.lastOwnRevision())
	return nil
}

// recoveryLimit limits how long the other parts of the agent may take to end before this host
// becomes the only voter, as when systemd stops them.
const recoveryLimit = 45 * time.Second

// Run runs the controller, the executor and the watches until ctx ends.
func (s *Supervisor) Run(ctx context.Context) error {
	loops := []func(context.Context) error{s.control, s.probeMaster, s.endIfHung}
	if s.host != nil {
		loops = append(loops, func(ctx context.Context) error { return s.executor.run(ctx, !s.adopted) }, s.watchMaster)
	}
	g, ctx := errgroup.WithContext(ctx)
	for _, loop := range loops {
		g.Go(func() error { return loop(ctx) })
	}
	return g.Wait()
}

// control runs the controller. After it nothing tells systemd's watchdog that the agent is alive,
// and a recovery takes longer than the watchdog waits. No lease is held without a quorum.
func (s *Supervisor) control(ctx context.Context) error {
	err := s.controller.run(ctx)
	if s.recovering() {
		s.notify.Pulse(recoveryLimit)
	}
	return err
}
