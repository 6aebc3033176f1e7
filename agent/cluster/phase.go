package cluster

import (
	"net"
	"strconv"
	"strings"
	"sync/atomic"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// phase holds the state of this host's lease, and the channels that watch it. Mastership writes it.
type phase struct {
	current    atomic.Int64
	servedTerm atomic.Uint64
	watchers   watchers

	duty         atomic.Pointer[lease.Duty]
	dutyWatchers watchers
}

// watchers is a list of channels to signal after a change. It has no lock: all are added before the agent runs.
type watchers []chan struct{}

func (ws *watchers) add() <-chan struct{} {
	w := make(chan struct{}, 1)
	*ws = append(*ws, w)
	return w
}

func (ws watchers) wake() {
	for _, w := range ws {
		wait.Wake(w)
	}
}

// Phase returns the phase of this host's lease. On a host that is no candidate it is always [lease.Standby].
func (d *Directory) Phase() lease.Phase { return lease.Phase(d.phase.current.Load()) }

// ServedTerm returns the term whose datastore this host serves to standbys, or 0 if it serves none.
func (d *Directory) ServedTerm() uint64 { return d.phase.servedTerm.Load() }

// SetPhase records the phase of this host's lease, and the term whose datastore it serves to standbys. If the phase
// has changed, it updates the gossip tags and wakes the watchers.
func (d *Directory) SetPhase(p lease.Phase, servedTerm uint64) {
	d.phase.servedTerm.Store(servedTerm)
	if lease.Phase(d.phase.current.Swap(int64(p))) == p {
		return
	}
	d.GossipTags()
	d.phase.watchers.wake()
}

// WatchPhase returns a channel that delivers after each change of the phase. Call it before the agent runs.
func (d *Directory) WatchPhase() <-chan struct{} { return d.phase.watchers.add() }

// Duty returns the full state of this host's lease, or nil if that is not known yet.
func (d *Directory) Duty() *lease.Duty { return d.phase.duty.Load() }

// SetDuty records the full state of this host's lease, and wakes the watchers if it has changed.
func (d *Directory) SetDuty(duty lease.Duty) {
	if previous := d.Duty(); previous != nil && *previous == duty {
		return
	}
	d.phase.duty.Store(&duty)
	d.phase.dutyWatchers.wake()
}

// WatchDuty returns a channel that delivers after each change of [Directory.Duty]: on the master, after each renewal.
// Call it before the agent runs.
func (d *Directory) WatchDuty() <-chan struct{} { return d.phase.dutyWatchers.add() }

// Role returns this host's role in the cluster. A host that is being promoted already counts as the master.
func (d *Directory) Role() api.Role {
	candidate := d.Config.Candidate != nil
	switch {
	case d.Identity != nil && d.Identity.Guest():
		return api.RoleGuest
	case candidate && (d.Phase() == lease.Master || d.Phase() == lease.Promoting):
		return api.RoleMaster
	case candidate:
		return api.RoleStandby
	case d.Config.Voter:
		return api.RoleVoter
	}
	return api.RoleMember
}

// Endpoint returns the address and port at which the API is reached from outside while this host is the
// master, for gossip. It returns "" if this host is no candidate, or its API speaks plain http on loopback.
func (d *Directory) Endpoint() string {
	candidate := d.Config.Candidate
	switch {
	case candidate == nil || !strings.HasPrefix(candidate.ControlPlane.API.URL, "https:"):
		return ""
	case candidate.VIP != nil:
		return net.JoinHostPort(candidate.VIP.Address.Addr().String(), strconv.Itoa(candidate.VIP.Port))
	}
	return net.JoinHostPort(d.Addr.Load().String(), strconv.Itoa(config.PortOf(candidate.ControlPlane.API.URL)))
}
