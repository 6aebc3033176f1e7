// Package grace keeps a control plane that resumes after a silence from blaming its Nodes for that silence.
//
// While the lease has lapsed, no kubelet can renew its Node lease, but the controller manager goes on counting. As soon
// as it reaches the API again, it would mark every Node and its pods as not ready. So a firewall rule, the "reservation",
// keeps this host's other processes from the API until the agent has renewed the grace period of each Node.
package grace

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	// reservation is how long the kernel keeps the other processes out if the agent hangs or ends.
	reservation = 15 * time.Second
	// extendInterval is how often the reservation is extended. It is long, because each change of nftables restarts
	// an iptables-restore that is under way.
	extendInterval = 5 * time.Second
	// renewLimit is how long the other processes wait at most after the API has resumed.
	renewLimit = reservation - extendInterval

	pollInterval = 250 * time.Millisecond
)

// leaseState is the part of [cluster.Directory] that a Keeper reads.
type leaseState interface {
	Phase() lease.Phase
	Duty() *lease.Duty
}

// Keeper renews the grace period of the Nodes when this host's control plane resumes after its lease had lapsed.
type Keeper struct {
	nodes  host.NodeGrace // nil = this host has no API to reserve
	lease  leaseState
	phases <-chan struct{}
	clock  func() lease.Time
	log    *slog.Logger
}

// New makes a Keeper. h is nil on a host that is no candidate.
func New(c *cluster.Directory, h *host.Host) *Keeper {
	if h == nil || h.NodeGrace == nil {
		return &Keeper{}
	}
	return &Keeper{
		nodes:  h.NodeGrace,
		lease:  c,
		phases: c.WatchPhase(),
		clock:  c.Clock,
		log:    c.Log,
	}
}

// Run calls bridgeSilence for each lapse of this host's lease, until ctx ends. A lapsed holder is in the phase Named.
func (k *Keeper) Run(ctx context.Context) error {
	for k.nodes != nil && ctx.Err() == nil {
		switch {
		case k.lease.Phase() != lease.Named:
			wait.On(ctx, k.phases)
		case k.hasLapsed():
			k.bridgeSilence(ctx)
		default: // poll: after a restart of the agent the lease can lapse without a change of the phase
			wait.ForOr(ctx, pollInterval, k.phases)
		}
	}
	return nil
}

// hasLapsed reports whether the control plane runs beyond the end of its lease.
func (k *Keeper) hasLapsed() bool {
	duty := k.lease.Duty()
	return duty != nil && duty.Runs && duty.Until != 0 && duty.Until <= k.clock()
}

// bridgeSilence keeps the API reserved for the agent while the lease has lapsed. If the control plane resumes, it renews
// the grace period of the Nodes before it ends the reservation. If the control plane is stopped, it just ends it.
func (k *Keeper) bridgeSilence(ctx context.Context) {
	defer k.reserveAPI(0)
	for k.lease.Phase() == lease.Named {
		k.reserveAPI(reservation)
		if !wait.ForOr(ctx, extendInterval, k.phases) {
			return
		}
	}
	if !k.mayServe() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, renewLimit)
	defer cancel()
	err := wait.Retry(ctx, 0, func() error {
		if !k.mayServe() {
			return wait.Permanent(errors.New("the lease has ended again"))
		}
		return k.nodes.Renew(ctx)
	})
	if err != nil {
		k.log.Warn("Kubernetes may mark sound Nodes as not ready until their kubelets have connected again", "err", err)
		return
	}
	k.log.Info("the API was silent, so the grace period of each ready Node begins anew")
}

func (k *Keeper) mayServe() bool {
	phase := k.lease.Phase()
	return phase == lease.Promoting || phase == lease.Master
}

// reserveAPI keeps this host's other processes from the API for period; 0 ends the reservation. It logs a failure.
func (k *Keeper) reserveAPI(period time.Duration) {
	if err := k.nodes.Reserve(period); err != nil {
		k.log.Warn("cannot change the rule that keeps this host's controllers from the API after a silence", "period", period, "err", err)
	}
}
