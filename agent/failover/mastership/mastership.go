// Package mastership carries out what package lease decides. On a candidate it starts and stops the
// control plane. Nothing else does, except the fence and the agent of a removed host. On the arbiter it
// renews leases and gives terms to hosts.
//
// It knows the state machines of the lease ([lease.Holder] and [lease.Arbiter]), the promotion under
// way, and what is wrong with a master's API, disk and virtual IP. It touches the control plane, its
// datastore, the virtual IP and the lease file through package host, and it proposes terms to
// the quorum.
//
// The "agreed state" is the state that the voters replicate with raft. A host's "own datastore" is the one at the
// control plane's path, as opposed to its replica. The "lease watch" is a separate process that reads the lease file
// and stops the control plane when the lease ends. A field or variable named machine identifies hardware.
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
//  1. [lease.Holder] asks for [lease.SendRenewal]. sendRenewal calls the arbiter.
//  2. There, handleRenewal turns the call into a [lease.Renewal]. [lease.Arbiter] asks for
//     [lease.Confirm]: a majority of the voters must say that this host is still the arbiter.
//  3. [lease.Arbiter] decides: [lease.Ack] or [lease.Refuse]. answerRenewal hands that to
//     handleRenewal, which answers the call.
//  4. On the holder the answer becomes [lease.Acked] or [lease.NotRenewed]. After an Acked,
//     [lease.Holder] extends the lease with [lease.SetLease], which goes to the kernel and into the
//     lease file that the fence reads. The first Acked of a term also yields [lease.Promote], for the executor.
//
// When renewals fail, askPledges asks the voters themselves.
//
// A new check of the master belongs in reasonToLeave: the arbiter learns of its result with the next
// renewal and decides whether the master steps down. A check that every host needs is a condition of
// package health.
package mastership

import (
	"context"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/failover/diskwatch"
	"relevo.dev/relevo/agent/failover/drain"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/systemd"
)

// Supervisor runs the controller and the executor, watches a master's API, disk and virtual IP, and
// publishes this host's phase in the [cluster.Directory].
type Supervisor struct {
	cluster   *cluster.Directory
	node      string
	log       *slog.Logger
	host      *host.Host
	readiness *readiness.Checker
	audit     *audit.Auditor
	journal   *takeover.Journal
	monitor   *health.Monitor
	disks     *diskwatch.Watcher
	notify    *systemd.Notifier
	timeline  *timeline.Log
	overrides Overrides

	controller *controller
	executor   *executor // nil on a host that is no candidate

	lastTurn      atomic.Int64 // when the controller's loop last completed an iteration
	pendingWrites pendingWrites
	handOverTimer handOverTimer
	changes       changeCount
	adopted       bool // the control plane ran already when the agent started

	steps       atomic.Pointer[[]takeover.StepRecord]
	lostNodes   atomic.Pointer[[]string] // hosts whose Node objects are marked as lost
	lostNodesMu wait.Mutex               // held while the marks change
	marked      chan struct{}

	trouble     atomic.Pointer[trouble] // of this master; nil = none
	apiState    atomic.Pointer[APIState]
	apiWorkedAt atomic.Int64 // when the API last worked, by the lease's clock

	wroteAfter      atomic.Int64                    // the datastore's last known write came after this time
	emptySetRequest atomic.Pointer[emptySetRequest] // the newest; see isUnproven

	gone       atomic.Pointer[controlplane.Obstacle] // see Gone
	promotedAt atomic.Int64                          // see ServingFor
}

// Config holds what a [Supervisor] needs.
type Config struct {
	Cluster   *cluster.Directory
	Host      *host.Host         // nil = this host is no candidate
	Takeover  *takeover.Takeover // nil = this host is no candidate
	Readiness *readiness.Checker
	Drain     *drain.Drainer
	Audit     *audit.Auditor
	Journal   *takeover.Journal
	Monitor   *health.Monitor
	Disks     *diskwatch.Watcher
	Notify    *systemd.Notifier
	Timeline  *timeline.Log
	Overrides Overrides
}

// Overrides replaces what a [Supervisor] does outside the agent, in tests. A function that is nil is the real one.
type Overrides struct {
	Exit  func(code int)                                  // ends the process
	Fence func(ctx context.Context, o FenceRequest) error // switches a lost master off, as fence.command does
	Probe func(ctx context.Context, target string) error  // asks the API at an address and port whether it works
}

// New makes a Supervisor with its controller and, on a candidate, its executor.
func New(c Config) *Supervisor {
	s := &Supervisor{
		cluster:       c.Cluster,
		node:          c.Cluster.Config.Node,
		log:           c.Cluster.Log,
		host:          c.Host,
		readiness:     c.Readiness,
		audit:         c.Audit,
		journal:       c.Journal,
		monitor:       c.Monitor,
		disks:         c.Disks,
		notify:        c.Notify,
		timeline:      c.Timeline,
		overrides:     c.Overrides,
		pendingWrites: pendingWrites{due: make(chan struct{}, 1)},
		marked:        make(chan struct{}, 1),
	}
	if s.overrides.Exit == nil {
		s.overrides.Exit = os.Exit
	}
	if c.Host != nil {
		s.executor = s.newExecutor(c.Takeover)
	}
	s.controller = newController(controllerConfig{
		node:             s.node,
		machine:          c.Cluster.Machine,
		timings:          lease.Timings{TTL: c.Cluster.Config.LeaseTTL},
		policy:           Policy(c.Cluster.Config),
		clock:            c.Cluster.Clock,
		timeOfDay:        c.Cluster.Now,
		log:              s.log,
		recordEvent:      c.Timeline.Note,
		remoteArbiter:    c.Cluster.Arbiter,
		host:             c.Host,
		executor:         s.executor,
		journal:          c.Journal,
		onTurn:           s.onTurn,
		onStateCommitted: s.onStateCommitted,
		onPhase:          s.onPhase,
		switchOffHolder:  s.switchOffHolder,
		fenceLimit:       s.fenceLimit,
		masterTrouble:    s.masterTrouble,
		writesStalledFor: s.writesStalledFor,
		isSynchronous:    func() bool { return c.Cluster.Live.Load().IsSynchronous() },
		disks:            c.Cluster,
		pair:             &c.Cluster.Pair,
		mayRequestLease:  c.Cluster.BootChecked.Load,
		members:          func() []gossip.Member { return c.Cluster.Pool.Members() },
		candidateReport:  s.candidateReport,
		lastOwnRevision:  c.Readiness.LastOwnRevision,
		comparer:         c.Readiness,
		awaitSuccessor:   s.awaitSuccessor,
		holdsTerm:        c.Drain.HoldsTerm,
		drain:            c.Drain.Drain,
	})
	return s
}

func (s *Supervisor) newExecutor(t *takeover.Takeover) *executor {
	t.HasSuccessor = s.hasSuccessor
	t.OnInstalled = func(ctx context.Context) { s.Post(ctx, lease.Tick{}) } // for onPhase, so that the gate shuts before the API starts
	return newExecutor(executorConfig{
		takeover:          t,
		follower:          s.host.Follower,
		watch:             s.host.LeaseWatch,
		hot:               s.host.Hot,
		exitWait:          lease.Timings{TTL: s.cluster.Config.LeaseTTL}.ExitWait(),
		log:               s.log,
		post:              s.Post,
		onPromoted:        s.onPromoted,
		onPromotionFailed: s.onPromotionFailed,
		onStopped:         s.readiness.RefreshOwnRevision,
		succession:        s.succession,
		onSettled:         s.onSettled,
		awaitOtherMaster:  func(ctx context.Context) error { _, err := s.cluster.AwaitOtherMaster(ctx); return err },
	})
}

// Register mounts the calls about the lease, and the datastore and the identity of the control plane for standbys.
func (s *Supervisor) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathRenew, rpc.Servers, s.handleRenewal)
	rpc.Handle(mux, PathReport, rpc.Servers, s.handleReport)
	rpc.Handle(mux, PathRelease, rpc.Servers, s.controller.handleRelease)
	rpc.Handle(mux, PathRaftTerm, rpc.Members, s.handleRaftTerm)
	rpc.Handle(mux, PathPledge, rpc.Servers, s.controller.handlePledge)
	rpc.Handle(mux, PathNote, rpc.Servers, s.handleHistoryNote)
	rpc.Handle(mux, PathConfirmers, rpc.Servers, s.handleConfirmers)
	rpc.Handle(mux, PathProbe, rpc.Members, s.handleProbe)
	rpc.Handle(mux, PathAddress, rpc.Servers, s.handleAddressQuestion)
	rpc.Handle(mux, PathAddressYielded, rpc.Servers, s.handleAddressYielded)
	if s.host != nil {
		mux.Serve(PathReplica, rpc.AmongServers, s.restrictToServers(s.host.Source))
	}
}

// Orders lists the operator's requests that this package carries out on the arbiter.
func (s *Supervisor) Orders() []api.Action {
	return []api.Action{{Verb: api.VerbFailover, On: api.OnArbiter, Do: s.Failover}}
}

// Connect gives the controller the quorum and the port for calls. Both are made after the
// Supervisor, and before [Supervisor.Prepare].
func (s *Supervisor) Connect() { s.controller.connect(s.cluster.Quorum, s.cluster.Port) }

// Prepare finds out what runs on this host and what an earlier process of this boot left behind,
// and creates the holder's state machine from that. It does nothing on a host that is no candidate.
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
	stored, err := s.host.LeaseFile.Read()
	if err != nil {
		// A damaged lease file is no lease; what runs is stopped as soon as the state is known.
		s.log.Error("the note of the lease cannot be read", "err", err)
	}
	if !active && stored.Term == 0 {
		s.executor.stopWatch(ctx)
	}
	if err := s.executor.takeover.Recover(ctx); err != nil {
		s.log.Warn("what an earlier promotion did is not known", "err", err)
	}
	s.readiness.RefreshOwnRevision(ctx)
	s.controller.restoreHolder(stored, active, s.cluster.TermAtStart)
	s.controller.dataCheck.passed = active
	s.controller.dataCheck.due.Store(!active)
	s.controller.wentDown = !active && s.host.Data.WentDown()
	if s.host.Address != nil && !active {
		// A crash left the virtual IP here. Without the lease this host may only retain it.
		if err := s.host.Address.Release(ctx); err != nil {
			s.log.Error("left-over virtual IP not removed", "err", err)
		}
	}
	s.log.Info("candidate", "control_plane_active", active, "lease_term", stored.Term,
		"known_term", s.cluster.TermAtStart.Term, "own_revision", s.readiness.LastOwnRevision())
	return nil
}

// Run runs the controller, the executor and the watches until ctx ends.
func (s *Supervisor) Run(ctx context.Context) error {
	loops := []func(context.Context) error{s.controller.run, s.probeMaster, s.exitIfHung, s.runStateWriter}
	if s.host != nil {
		loops = append(loops, func(ctx context.Context) error { return s.executor.run(ctx, !s.adopted) }, s.watchMaster)
		if s.host.Address != nil {
			loops = append(loops, s.serveWithoutLease)
		}
	}
	g, ctx := errgroup.WithContext(ctx)
	for _, loop := range loops {
		g.Go(func() error { return loop(ctx) })
	}
	err := g.Wait()
	s.writePendingState()
	// Once the control plane has stopped, extend the limit of systemd's watchdog. It has nothing left to guard, and
	// would mistake a slow shutdown of the other components for a hang.
	phase := s.cluster.Phase()
	if phase == lease.Releasing || phase == lease.Standby {
		s.notify.Pulse(windDownLimit)
	}
	return err
}

// windDownLimit is how long the components may take to end when other members are gone: gossip waits seconds for them.
const windDownLimit = 15 * time.Second
