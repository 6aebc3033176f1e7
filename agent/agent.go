// Package agent runs on every host. It makes the components from the configuration (wire.go), starts them and
// stops them; it decides nothing itself. Imports and calls point down only: test/layout holds the layers.
package agent

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/pair"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/failover/switchover"
	"relevo.dev/relevo/agent/failover/synchronous"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/agent/membership/absence"
	"relevo.dev/relevo/agent/membership/rolling"
	"relevo.dev/relevo/agent/membership/trust"
	"relevo.dev/relevo/agent/ops"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/status"
	"relevo.dev/relevo/agent/util/spool"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/systemd"
)

// agent holds the components of one host's agent, and the resources that they share.
type agent struct {
	opts     Options
	cluster  *cluster.Directory
	host     *host.Host    // nil on a host that is no candidate
	hooks    *hooks.Runner // nil where none may run
	audit    *audit.Auditor
	journal  *takeover.Journal
	monitor  *health.Monitor
	notify   *systemd.Notifier
	timeline *timeline.Log

	registry    registry
	readiness   *readiness.Checker
	mastership  *mastership.Supervisor
	bonder      *pair.Bonder
	switcher    *switchover.Switcher
	absence     *absence.Announcer
	synchronous *synchronous.Guard
	trust       *trust.Registrar
	rolling     *rolling.Queue
	membership  *membership.Manager
	services    *services.Announcer
	status      *status.Reporter
	ops         *ops.Handler
	applied     appliedConfig
	startRank   peer.Rank // in this host's certificate when the agent started

	removed atomic.Pointer[membership.RemovedAgent] // nil unless this host was removed from its cluster
}

// Run runs the agent until ctx ends.
func Run(ctx context.Context, cfg *config.Config, opts Options) error {
	a := newAgent(cfg, opts)
	if err := a.open(ctx); err != nil {
		if ctx.Err() != nil { // it was stopped while it waited
			return nil
		}
		return err
	}
	return a.run(ctx)
}

// open builds the components without running them. On a host that was removed from its cluster it builds only a
// [membership.RemovedAgent].
func (a *agent) open(ctx context.Context) error {
	removal, err := membership.ReadRemoval(a.cluster.Config)
	if err != nil {
		return err
	}
	if removal == nil {
		return a.build(ctx)
	}
	if a.cluster.Identity, err = peer.Load(a.cluster.Config.Peer.PKIDir); err != nil {
		return err
	}
	removal.Log(a.cluster.Log, a.cluster.Identity.Cluster())
	a.enterRemovedState(*removal)
	return nil
}

// run runs an opened agent until ctx ends. If the host is removed from its cluster meanwhile, run continues with a
// [membership.RemovedAgent].
func (a *agent) run(ctx context.Context) error {
	if removed := a.removed.Load(); removed != nil {
		return removed.Run(ctx)
	}
	err := a.runComponents(ctx)
	if errors.Is(err, membership.ErrRemoved) {
		a.enterRemovedState(*a.membership.Removed())
		ctx, stop := context.WithCancel(ctx)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop()
		wg.Go(func() { a.enableWorkerUnits(ctx) })
		return a.removed.Load().Run(ctx)
	}
	return err
}

// enableWorkerUnits keeps a removed candidate a Kubernetes worker by enabling its standby units. It runs once, when
// the host learns of its removal. From then on the operator manages those units.
func (a *agent) enableWorkerUnits(ctx context.Context) {
	candidate := a.cluster.Config.Candidate
	if candidate == nil || a.cluster.Simulated {
		return
	}
	if err := host.EnableStandbyUnits(ctx, candidate.ControlPlane); err != nil && ctx.Err() == nil {
		a.cluster.Log.Warn("this host may be no node of Kubernetes any more", "err", err,
			"do", "sudo systemctl enable --now "+strings.Join(candidate.ControlPlane.StandbyUnits, " "))
	}
}

// newAgent returns an agent that has the clock, the logger and the cluster directory, and no components yet.
func newAgent(cfg *config.Config, opts Options) *agent {
	clock := opts.Clock
	if clock == nil {
		clock = leasefile.Boottime
	}
	// Spool the log, so that it cannot block the loop that renews the lease: journald reads nothing while it is paged
	// out or waits for the SD card.
	if send := opts.Journal; send != nil {
		var entries spool.Queue
		opts.Log = spool.Logger(opts.Log)
		opts.Journal = func(message string, fields map[string]string) error {
			return entries.Do(func() error { return send(message, fields) })
		}
	}
	a := &agent{opts: opts, cluster: cluster.New(cfg, opts.Version, clock, opts.Log), notify: systemd.NewNotifier()}
	a.applied.config = cfg
	a.cluster.Simulated = opts.Host != nil
	if opts.Net != nil {
		a.cluster.Dial = opts.Net.Dial
	}
	a.timeline = &timeline.Log{Clock: clock, Term: a.cluster.Term.Load}
	return a
}

// build creates all components of a cluster member and opens its sockets. It may wait for the network and the disk.
func (a *agent) build(ctx context.Context) error {
	if err := a.loadIdentity(); err != nil {
		return err
	}
	if err := a.preflight(ctx); err != nil {
		return err
	}
	gossipKeys, err := peer.ReadGossipKeys(a.cluster.Config.Gossip.KeyFile)
	if err != nil {
		return err
	}
	ifname, err := a.identifyMachine()
	if err != nil {
		return err
	}
	if err := a.openState(ctx); err != nil {
		return err
	}
	a.monitor = health.New(a.healthConfig())
	a.hooks = a.newHooks()
	a.cluster.Announcements = a.newAnnouncements()
	if err := a.buildHost(ifname); err != nil {
		return err
	}
	a.wire()
	a.membership.ReadWatermarks()
	if err := errors.Join(a.membership.ForgetDeparted(), a.trust.ReadRoster(), a.mastership.ReadTerm()); err != nil {
		return err
	}
	return a.listen(ctx, gossipKeys)
}

// loadIdentity loads this host's certificate, and restricts the configuration to the roles that the host can have.
func (a *agent) loadIdentity() (err error) {
	if a.cluster.Identity, err = peer.Load(a.cluster.Config.Peer.PKIDir); err != nil {
		return err
	}
	a.cluster.Identity.Clock.Own = a.opts.Wall
	return a.restrictConfig()
}

// restrictConfig drops the roles that a host cannot have by its rank, or without durable storage, and makes the result
// the live configuration.
func (a *agent) restrictConfig() error {
	a.startRank = a.cluster.Identity.CertifiedRank()
	a.cluster.IgnoresCandidate = a.cluster.Config.Candidate != nil && a.startRank < peer.Server
	a.cluster.Config = a.restrictToRank(a.cluster.Config)
	err := a.applyStorageLimits()
	a.cluster.Live.Store(a.cluster.Config)
	return err
}

// identifyMachine stores this host's address and machine ID in the cluster directory. It returns the name of the
// interface that has the address.
func (a *agent) identifyMachine() (ifname string, err error) {
	ifname, addr, err := a.address()
	if err != nil {
		return "", err
	}
	a.cluster.Addr.Store(&addr)
	a.cluster.Machine = a.opts.Machine
	if a.cluster.Machine == 0 {
		a.cluster.Machine, err = host.MachineID("/", host.MAC(ifname, addr))
	}
	return ifname, err
}

// openState waits until the data directory is writable, and opens the takeover journal and the audit log in it.
func (a *agent) openState(ctx context.Context) (err error) {
	if err := a.awaitDisk(ctx); err != nil {
		return err
	}
	cfg := a.cluster.Config
	if isFounder(cfg) {
		a.cluster.Founder = true
	}
	if a.journal, err = takeover.OpenJournal(filepath.Join(cfg.DataDir, "takeover.json"), a.cluster.Log); err != nil {
		return err
	}
	a.audit = audit.NewAuditor(cfg.DataDir, cfg.Node, a.cluster.Term.Load, a.cluster.Now, a.opts.Journal, a.cluster.Log)
	return nil
}

// isFounder reports whether the data directory has the marker file that lets this host found a cluster.
func isFounder(cfg *config.Config) bool {
	_, err := os.Stat(filepath.Join(cfg.DataDir, "bootstrap"))
	return err == nil
}

// enterRemovedState creates the [membership.RemovedAgent] that runs in place of the components. It takes no part in
// the cluster.
func (a *agent) enterRemovedState(removal membership.Removal) {
	c := a.cluster
	if err := config.ForgetRoles(c.Config.DataDir); err != nil {
		c.Log.Warn("the next start needs the same roles in the configuration", "err", err)
	}
	a.removed.Store(membership.NewRemovedAgent(removal, c.Config, c.Identity, c.Version, a.notify, c.Log, a.ensureHost))
}

// ensureHost returns a.host, and builds it first if necessary. The result is nil on a host that is no candidate.
func (a *agent) ensureHost() (*host.Host, error) {
	if a.host == nil {
		if err := a.buildHost(a.cluster.Config.Interface); err != nil {
			return nil, err
		}
	}
	return a.host, nil
}

// buildHost sets a.host, which manages the control plane and the virtual IP, if this host is configured as a candidate.
func (a *agent) buildHost(ifname string) (err error) {
	if a.cluster.Config.Candidate == nil {
		if !a.cluster.Simulated {
			_ = host.ForgetWorker() // A state file that remains starts only units that a former candidate runs anyway.
		}
		return nil
	}
	newHost := a.opts.Host
	if newHost == nil {
		newHost = host.New
	}
	a.host, err = newHost(host.Config{
		Config:    a.cluster.Config,
		ClusterID: a.cluster.Identity.ClusterID(),
		Node:      a.cluster.Config.Node,
		Interface: ifname,
		Clock:     a.cluster.Clock,
		Log:       a.cluster.Log,
		Cluster:   a.cluster,
		Journal:   a.journal,
	})
	return err
}

// runComponents runs all components until ctx ends or one of them fails, and returns when all have stopped.
func (a *agent) runComponents(ctx context.Context) error {
	a.mastership.MarkAlive()
	if err := a.mastership.Prepare(ctx); err != nil {
		return errors.Join(err, a.cluster.Port.Close(), a.cluster.Quorum.Close(), a.cluster.API.Close())
	}
	a.cluster.Log.Info("agent starts", "node", a.cluster.Config.Node, "cluster", a.cluster.Identity.Cluster(),
		"addr", a.cluster.Addr.Load().String(), "version", a.cluster.Version, "lease_ttl", a.cluster.Config.LeaseTTL)
	if a.opts.Runs != nil {
		a.opts.Runs()
	}
	// The peer port closes last: the Raft leader transfers leadership over it while the components stop.
	portCtx, closePort := context.WithCancel(context.WithoutCancel(ctx))
	portErr := make(chan error, 1)
	// The components keep running after ctx ends, until this host has released its term.
	runCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	group, runCtx := errgroup.WithContext(runCtx)
	go func() { portErr <- a.cluster.Port.Run(portCtx) }()
	defer closePort()
	group.Go(func() error {
		select {
		case err := <-portErr:
			portErr <- err // The final receive needs it, too.
			return err
		case <-runCtx.Done():
			return nil
		}
	})
	for _, run := range a.runFuncs() {
		group.Go(func() error { return run(runCtx) })
	}
	group.Go(func() error {
		select {
		case <-runCtx.Done(): // A component failed.
		case <-ctx.Done():
			a.prepareToStop(runCtx)
		case <-a.awaitedPromotion():
			a.cluster.Log.Warn("this host is a server now: the agent ends, and systemd starts it as a candidate")
			a.prepareToStop(runCtx)
		}
		a.cluster.Log.Info("agent stops")
		stop()
		return nil
	})
	err := group.Wait()
	closePort()
	return errors.Join(err, <-portErr)
}

// prepareToStop hands this host's duties over to other members before a requested stop. The components must still run.
func (a *agent) prepareToStop(ctx context.Context) {
	a.cluster.Stopping.Store(true)
	a.notify.Stopping()
	a.absence.Begin(ctx)
	for _, hook := range a.registry.beforeStop {
		hook(ctx)
	}
	a.rolling.Await(ctx)
	a.switcher.HandOver(ctx, "the agent was stopped")
	a.bonder.Leave(ctx)
	a.synchronous.Leave(ctx)
	a.membership.HandOverVote(ctx)
	a.absence.TellCandidates(ctx)
}

// runFuncs returns the agent's long-running functions. The first that returns an error stops all others.
func (a *agent) runFuncs() []func(context.Context) error {
	funcs := append(slices.Clip(a.registry.runFuncs),
		a.cluster.Pool.Run, a.cluster.Quorum.Run, a.cluster.Announcements.Run, a.cluster.API.Run, a.audit.Run,
		a.watchAddress, a.watchReload)
	if a.hooks != nil {
		funcs = append(funcs, a.hooks.Run)
	}
	if a.host != nil {
		funcs = append(funcs, a.host.Source.Run)
		if a.host.Address != nil {
			funcs = append(funcs, a.host.Address.Run)
		}
	}
	return funcs
}
