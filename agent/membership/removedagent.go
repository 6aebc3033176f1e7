package membership

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/systemd"
)

// RemovedAgent takes the place of the agent on a host that was removed. It tells everybody who asks
// that the host was removed (api.Source), and stops the control plane. It takes no part in the cluster.
type RemovedAgent struct {
	Removal
	cfg     *config.Config
	id      *peer.Identity
	version string
	notify  *systemd.Notifier
	log     *slog.Logger
	host    func() (*host.Host, error)
}

// NewRemovedAgent makes a RemovedAgent. host returns this host's control plane and address; it is called
// only on a candidate.
func NewRemovedAgent(x Removal, cfg *config.Config, id *peer.Identity, version string, notify *systemd.Notifier, log *slog.Logger, host func() (*host.Host, error)) *RemovedAgent {
	return &RemovedAgent{x, cfg, id, version, notify, log, host}
}

// Run answers questions until ctx ends. It does not end with an error because of the removal: systemd
// would start the agent again for ever, and nobody could ask it.
func (a *RemovedAgent) Run(ctx context.Context) error {
	server, err := server.Listen(server.Config{Socket: a.cfg.Socket, Group: "relevo", Others: api.AccessRole(a.cfg.Access.Others), Listen: a.cfg.HTTP.Listen, Node: a.cfg.Node, Source: a, Log: a.log,
		Audit:  func(context.Context) (api.Audit, error) { return api.Audit{}, a.refusal() },
		Doctor: a.Doctor})
	if err != nil {
		return err
	}
	a.notify.Status(a.Text(a.id.Cluster()) + "; " + a.advice())
	a.notify.Ready()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return server.Run(ctx) })
	g.Go(func() error { return a.pulse(ctx) })
	if a.cfg.Candidate != nil {
		g.Go(func() error { return a.stopMaster(ctx) })
	}
	return g.Wait()
}

// Doctor reports the removal as the only finding.
func (a *RemovedAgent) Doctor(_ context.Context, report func(...api.Finding)) {
	report(api.Finding{Check: "membership", Result: api.FindingWrong, What: a.Text(a.id.Cluster()), Do: a.advice()})
}

// pulse keeps systemd's watchdog quiet.
func (a *RemovedAgent) pulse(ctx context.Context) error {
	t := time.NewTicker(lease.Timings{TTL: a.cfg.LeaseTTL}.Patience() / 12)
	defer t.Stop()
	for {
		a.notify.Pulse(lease.Timings{TTL: a.cfg.LeaseTTL}.Patience() / 3)
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
	}
}

// stopMaster makes sure that this host is not the master: it has no running control plane, no virtual
// IP and no lease. It tries again until it succeeds.
func (a *RemovedAgent) stopMaster(ctx context.Context) error {
	for logged := ""; ; {
		err := a.tryStopMaster(ctx)
		if err == nil || ctx.Err() != nil {
			return nil
		}
		if err.Error() != logged {
			a.log.Error("this host was removed, and its control plane may still run: stopping it failed", "err", err)
			logged = err.Error()
		}
		if !wait.For(ctx, time.Second) {
			return nil
		}
	}
}

func (a *RemovedAgent) tryStopMaster(ctx context.Context) error {
	h, err := a.host()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, lease.Timings{TTL: a.cfg.LeaseTTL}.Patience())
	defer cancel()
	active, err := h.ControlPlane.AnyActive(ctx)
	if err != nil {
		return err
	}
	if active {
		a.log.Warn("stopping the control plane of this host, which was removed")
		if err := h.ControlPlane.Kill(ctx); err != nil {
			return err
		}
	}
	// Stop also ends units that wait for their Restart=.
	if err := h.ControlPlane.Stop(ctx); err != nil {
		return err
	}
	if h.Address != nil {
		if err := h.Address.Release(ctx); err != nil {
			return err
		}
	}
	return h.LeaseFile.Remove()
}

// refusal returns the answer to everything that a removed host cannot do.
func (a *RemovedAgent) refusal() error {
	return errors.New(a.Text(a.id.Cluster()) + "; " + a.advice())
}

// Status reports the removal as the only problem.
func (a *RemovedAgent) Status(context.Context) (api.Status, error) {
	_, left := quorum.HasLeft(a.Why)
	return api.Status{Cluster: a.id.Cluster(), ClusterID: a.id.ClusterID(), Node: a.cfg.Node, Version: a.version, Role: api.RoleMember,
		State:    api.StateCritical,
		Removed:  &api.Removed{By: a.By, Why: a.Why, At: a.At.UTC(), Left: left},
		Problems: a.problems()}, nil
}

func (a *RemovedAgent) problems() []api.Problem {
	return []api.Problem{{
		Severity: api.Critical,
		Code:     api.CodeRemoved,
		Values:   api.Values{Node: a.cfg.Node},
		What:     a.Text(a.id.Cluster()),
		Do:       a.advice(),
	}}
}

// Metrics has only the removal, since this host knows nothing of the cluster.
func (a *RemovedAgent) Metrics() []api.Metric {
	var s api.Set
	s.AddProblems(a.problems())
	return s.Metrics()
}

// Alive returns nil: if this agent hangs, systemd's watchdog ends it.
func (a *RemovedAgent) Alive(context.Context) error { return nil }

// Do refuses every order but `relevo leave`, which has nothing left to do.
func (a *RemovedAgent) Do(_ context.Context, o api.Order) (api.Done, error) {
	if o.Verb == api.VerbLeave && !o.DryRun {
		return api.Done{Text: a.Text(a.id.Cluster()) + ": there is nothing left to leave", Unchanged: true}, nil
	}
	return api.Done{}, a.refusal()
}

// The other questions of api.Source have no answer on a host that was removed.

func (a *RemovedAgent) Ready(context.Context) error { return a.refusal() }

func (a *RemovedAgent) Members(context.Context) (api.Members, error) {
	return api.Members{}, a.refusal()
}

func (a *RemovedAgent) Services(context.Context) (api.Services, error) {
	return api.Services{}, a.refusal()
}

func (a *RemovedAgent) Browse(context.Context) (api.Services, error) {
	return api.Services{}, a.refusal()
}

func (a *RemovedAgent) Health(context.Context) (api.Health, error) {
	return api.Health{}, a.refusal()
}

func (a *RemovedAgent) History(context.Context) (api.History, error) {
	return api.History{}, a.refusal()
}

func (a *RemovedAgent) Tokens(context.Context) (api.Tokens, error) {
	return api.Tokens{}, a.refusal()
}

func (a *RemovedAgent) Rotation(context.Context) (api.Rotation, error) {
	return api.Rotation{}, a.refusal()
}

func (a *RemovedAgent) Explain(context.Context, uint64) (api.Explanation, error) {
	return api.Explanation{}, a.refusal()
}
