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

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/failover/mastership"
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
	"relevo.dev/relevo/avahi"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/systemd"
)

// agent holds the components, and what several of them use.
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
	switcher    *switchover.Switcher
	absence     *absence.Announcer
	synchronous *synchronous.Guard
	trust       *trust.Registrar
	rolling     *rolling.Queue
	membership  *membership.Manager
	services    *services.Announcer
	status      *status.Reporter
	ops         *ops.Handler

	removed  atomic.Pointer[membership.RemovedAgent] // what is left of the agent of a host that was removed; nil = it was not
	recovers quorum.Recovery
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

// open makes all parts and runs none. A host that was removed from the cluster gets the removed agent
// alone.
func (a *agent) open(ctx context.Context) error {
	gone, err := membership.ReadRemoval(a.cluster.Config)
	if err != nil {
		return err
	}
	if gone == nil {
		return a.build(ctx)
	}
	if a.cluster.Identity, err = peer.Load(a.cluster.Config.Peer.PKIDir); err != nil {
		return err
	}
	gone.Log(a.cluster.Log, a.cluster.Identity.Cluster())
	a.enterRemovedState(*gone)
	return nil
}

// run runs what open made until ctx ends. If the host is removed meanwhile, it goes on as the removed
// agent.
func (a *agent) run(ctx context.Context) error {
	if o := a.removed.Load(); o != nil {
		return o.Run(ctx)
	}
	err := a.runParts(ctx)
	switch {
	case errors.Is(err, errRecovers):
		return a.recover()
	case errors.Is(err, membership.ErrRemoved):
		a.enterRemovedState(*a.membership.Removed())
		ctx, stop := context.WithCancel(ctx)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop()
		wg.Go(func() { a.stayWorker(ctx) })
		return a.removed.Load().Run(ctx)
	}
	return err
}

// stayWorker runs once, when this host learns of its removal. From then on its units are a person's.
func (a *agent) stayWorker(ctx context.Context) {
	c := a.cluster.Config.Candidate
	if c == nil || a.cluster.Simulated {
		return
	}
	if err := host.EnableStandbyUnits(ctx, c.ControlPlane); err != nil && ctx.Err() == nil {
		a.cluster.Log.Warn("this host may be no node of Kubernetes any more", "err", err, "do", "sudo systemctl enable --now "+strings.Join(c.ControlPlane.StandbyUnits, " "))
	}
}

// newAgent makes what all parts share.
func newAgent(cfg *config.Config, opts Options) *agent {
	clock := opts.Clock
	if clock == nil {
		clock = leasefile.Boottime
	}
	// journald reads nothing while it is paged out or waits for the card, and the loop that renews the lease logs, too.
	if send := opts.Journal; send != nil {
		var entries spool.Queue
		opts.Log = spool.Logger(opts.Log)
		opts.Journal = func(message string, fields map[string]string) error {
			return entries.Do(func() error { return send(message, fields) })
		}
	}
	a := &agent{opts: opts, cluster: cluster.New(cfg, opts.Version, clock, opts.Log), notify: systemd.NewNotifier()}
	a.cluster.Simulated = opts.Host != nil
	if opts.Net != nil {
		a.cluster.Dial = opts.Net.Dial
	}
	a.timeline = &timeline.Log{Clock: clock, Term: a.cluster.Term.Load}
	return a
}

// build makes all parts of a member.
func (a *agent) build(ctx context.Context) (err error) {
	cfg := a.cluster.Config
	if a.cluster.Identity, err = peer.Load(cfg.Peer.PKIDir); err != nil {
		return err
	}
	a.cluster.Identity.Clock.Own = a.opts.Wall
	if cfg, err = a.configure(); err != nil {
		return err
	}
	if err := validateMembership(cfg, a.cluster.Identity); err != nil {
		return err
	}
	if a.opts.Net == nil {
		if err := a.awaitAddress(ctx); err != nil {
			return err
		}
		if err := validateMachine(cfg); err != nil {
			return err
		}
	}
	keys, err := peer.ReadGossipKeys(cfg.Gossip.KeyFile)
	if err != nil {
		return err
	}
	ifname, addr, err := a.address()
	if err != nil {
		return err
	}
	a.cluster.Addr.Store(&addr)
	if a.cluster.Machine = a.opts.Machine; a.cluster.Machine == 0 {
		if a.cluster.Machine, err = host.MachineID("/", host.MAC(ifname, addr)); err != nil {
			return err
		}
	}
	if err := a.awaitDisk(ctx); err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(cfg.DataDir, "bootstrap")); err == nil {
		a.cluster.Founder = true
	}
	if a.journal, err = takeover.OpenJournal(filepath.Join(cfg.DataDir, "takeover.json"), a.cluster.Log); err != nil {
		return err
	}
	a.audit = audit.NewAuditor(cfg.DataDir, cfg.Node, a.cluster.Term.Load, a.cluster.Now, a.opts.Journal, a.cluster.Log)
	a.monitor = health.New(a.healthConfig())
	a.hooks = a.newHooks()
	a.cluster.Announcements = a.newAnnouncements(avahi.Config{Backend: string(cfg.MDNS.Backend), Browse: []string{cluster.AgentType, cluster.KubernetesType}, Tracked: a.cluster.IsLiveAgent, Host: cfg.Node, Log: a.cluster.Log})
	if err := a.buildHost(ifname); err != nil {
		return err
	}
	a.wire()
	a.membership.ReadWatermarks()
	if err := errors.Join(a.membership.ForgetDeparted(), a.trust.ReadRoster(), a.mastership.ReadTerm()); err != nil {
		return err
	}
	if err := a.buildNet(ctx, keys); err != nil {
		return err
	}
	a.cluster.API, err = server.Listen(server.Config{Socket: cfg.Socket, Group: "relevo", Others: api.AccessRole(cfg.Access.Others), Event: a.auditRequest, Audit: a.status.Audit, Doctor: a.status.Doctor, Days: a.status.Days, Questions: a.registry.mux.Questions, Streams: a.registry.mux.Streams, Pages: a.ops, Listen: cfg.HTTP.Listen, Node: cfg.Node, Source: a.answers(), Now: a.cluster.Now, Remote: a.cluster.Port.Clients(), Grants: a.ops, Log: a.cluster.Log})
	return err
}

// enterRemovedState leaves only the removed agent, which takes no part in the cluster.
func (a *agent) enterRemovedState(x membership.Removal) {
	a.removed.Store(membership.NewRemovedAgent(x, a.cluster.Config, a.cluster.Identity, a.cluster.Version, a.notify, a.cluster.Log, func() (*host.Host, error) {
		if a.host == nil {
			if err := a.buildHost(a.cluster.Config.Interface); err != nil {
				return nil, err
			}
		}
		return a.host, nil
	}))
}

// buildHost makes this host a candidate, if the configuration says so.
func (a *agent) buildHost(ifname string) (err error) {
	if a.cluster.Config.Candidate == nil {
		if !a.cluster.Simulated {
			_ = host.ForgetWorker() // a note that stays starts only what a former candidate runs anyway
		}
		return nil
	}
	mk := a.opts.Host
	if mk == nil {
		mk = host.New
	}
	a.host, err = mk(host.Config{
		Config: a.cluster.Config, ClusterID: a.cluster.Identity.ClusterID(), Node: a.cluster.Config.Node, Interface: ifname, Clock: a.cluster.Clock, Log: a.cluster.Log,
		Cluster: a.cluster, Journal: a.journal,
	})
	return err
}

// runParts starts all parts and waits until each has ended.
func (a *agent) runParts(ctx context.Context) error {
	a.mastership.NoteTurn()
	if err := a.mastership.Prepare(ctx); err != nil {
		return errors.Join(err, a.cluster.Port.Close(), a.cluster.Quorum.Close(), a.cluster.API.Close())
	}
	a.cluster.Log.Info("agent starts", "node", a.cluster.Config.Node, "cluster", a.cluster.Identity.Cluster(), "addr", a.cluster.Addr.Load().String(), "version", a.cluster.Version, "lease_ttl", a.cluster.Config.LeaseTTL)
	if a.opts.Runs != nil {
		a.opts.Runs()
	}
	// The port closes last: the Raft leader transfers leadership while the others stop.
	portCtx, closePort := context.WithCancel(context.WithoutCancel(ctx))
	portErr := make(chan error, 1)
	// The parts go on after ctx ends, until this host has given its term back.
	asked := ctx
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	g, ctx := errgroup.WithContext(ctx)
	go func() { portErr <- a.cluster.Port.Run(portCtx) }()
	defer closePort()
	g.Go(func() error {
		select {
		case err := <-portErr:
			portErr <- err
			return err
		case <-ctx.Done():
			return nil
		}
	})
	for _, part := range a.parts() {
		g.Go(func() error { return part(ctx) })
	}
	g.Go(func() error {
		select {
		case <-ctx.Done(): // a part failed
		case <-asked.Done():
			a.notify.Stopping()
			a.absence.Begin(ctx)
			for _, hook := range a.registry.beforeStop {
				hook(ctx)
			}
			a.rolling.Await(ctx)
			a.switcher.HandOver(ctx, "the agent was stopped")
			a.synchronous.Leave(ctx)
			a.membership.HandOverVote(ctx)
			a.absence.TellCandidates(ctx)
		}
		a.cluster.Log.Info("agent stops")
		stop()
		return nil
	})
	err := g.Wait()
	closePort()
	return errors.Join(err, <-portErr)
}

// parts returns what runs until the agent ends. The first that ends with an error ends all.
func (a *agent) parts() []func(context.Context) error {
	parts := append(slices.Clip(a.registry.runs), a.cluster.Pool.Run, a.cluster.Quorum.Run, a.cluster.Announcements.Run, a.cluster.API.Run, a.audit.Run,
		a.watchAddress, a.watchReload, a.awaitRecovery)
	if a.hooks != nil {
		parts = append(parts, a.hooks.Run)
	}
	if a.host != nil {
		parts = append(parts, a.host.Source.Run)
		if n := a.host.Address; n != nil {
			parts = append(parts, n.Run)
		}
	}
	return parts
}
