package fence

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"time"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/systemd"
)

// A k3s server includes its host's kubelet. On a standby, relevo's agent starts the standby units to run a kubelet.
// Without this file, a former master whose agent is down would have no kubelet, and Kubernetes would take its
// healthy pods out of their Services.

const (
	// agentPatience is how long an agent that systemd is starting has to become ready. The node controller waits
	// 40 s or more for a kubelet.
	agentPatience = 15 * time.Second
	// The worker polls quickly for as long as a failover may take.
	quickPoll    = time.Second
	quickPollFor = 2 * time.Minute
	slowPoll     = 10 * time.Second
)

// StartWorker starts the unit that runs [KeepNodeRunning]. It ignores errors: systemd refuses the start during a
// shutdown, and if there is nothing to do.
func (f *Fence) StartWorker(ctx context.Context) {
	if !f.watched {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second) // the start continues after that
	defer cancel()
	_ = f.systemd.Start(ctx, host.WorkerUnit)
}

// worker does for a candidate what its agent would: it starts the standby units once another host is the master.
type worker struct {
	leasePath string
	clock     func() time.Duration
	systemd   controlplane.Manager
	units     takeover.ControlPlane
	log       *slog.Logger
	// vipIsElsewhere reports whether another host has the virtual IP; nil = the cluster has no virtual IP.
	vipIsElsewhere func(context.Context) bool
}

// KeepNodeRunning keeps this candidate a Kubernetes Node while its agent is down, by starting the standby units once another
// host is the master. It returns when the agent runs, when those units have started, or when ctx ends.
func KeepNodeRunning(ctx context.Context, m *systemd.Manager, log *slog.Logger) error {
	state, err := host.ReadWorkerState()
	if err != nil {
		return err
	}
	w := worker{
		leasePath: leasefile.DefaultPath,
		clock:     leasefile.Boottime,
		systemd:   m,
		units:     state.ControlPlane(m, log),
		log:       log,
	}
	if state.VIP.IsValid() {
		address, err := vip.New(vip.Config{Prefix: state.VIP, Interface: state.VIPInterface, AgentInterface: state.Interface, Log: log})
		if err != nil {
			return err
		}
		w.vipIsElsewhere = func(ctx context.Context) bool {
			owner, _ := address.Owner(ctx) // an error means that the host has no network yet
			return owner != nil
		}
	}
	w.run(ctx)
	return nil
}

// run polls until the agent is active, or until it has started the standby units in the agent's place.
func (w worker) run(ctx context.Context) {
	began := w.clock()
	for {
		waited := w.clock() - began
		agent, err := w.systemd.State(ctx, host.Unit)
		if err == nil && agent.Active == "active" {
			return
		}
		staysDown := agent.Down() && !agent.Queued
		givenUpOnAgent := staysDown || waited >= agentPatience
		if givenUpOnAgent && w.isStandby(ctx) && w.enterStandby(ctx) {
			return
		}
		pause := quickPoll
		if waited >= quickPollFor {
			pause = slowPoll
		}
		if !wait.For(ctx, pause) {
			return
		}
	}
}

// isStandby reports whether the control plane has stopped here and, if there is a virtual IP, another host has that.
// It has a side effect. If a silenced control plane outlasts its lease here although another host has the virtual IP,
// isStandby has the lease watch stop it: this host's kubelet would keep using the silent API.
func (w worker) isStandby(ctx context.Context) bool {
	lease, err := leasefile.Read(w.leasePath)
	if errors.Is(err, fs.ErrNotExist) {
		if w.vipIsElsewhere != nil && !w.vipIsElsewhere(ctx) {
			return false
		}
		active, err := w.units.AnyActive(ctx)
		return err == nil && !active && !w.hasLease()
	}
	waitsInSilence := err == nil && w.clock() >= lease.Deadline && leasefile.MayWait(w.leasePath)
	if waitsInSilence && w.vipIsElsewhere != nil && w.vipIsElsewhere(ctx) {
		w.log.Warn("another host has the virtual IP: the silent control plane waits no longer", "term", lease.Term)
		if err := leasefile.AllowWait(w.leasePath, false); err != nil {
			w.log.Error("cannot end the wait", "err", err)
		}
	}
	return false
}

// hasLease reports whether there is a lease file, even one that cannot be read.
func (w worker) hasLease() bool {
	_, err := leasefile.Read(w.leasePath)
	return !errors.Is(err, fs.ErrNotExist)
}

// enterStandby starts the standby units, and reports whether that has worked. An agent that gets a lease meanwhile
// stops them, as in any promotion.
func (w worker) enterStandby(ctx context.Context) bool {
	w.log.Warn("relevo's agent is down: starting the standby units, so that this host stays a Node")
	err := w.units.EnterStandby(ctx)
	if err != nil && ctx.Err() == nil {
		w.log.Error("standby units not started", "err", err)
		wait.For(ctx, slowPoll)
	}
	return err == nil
}
