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

// phase holds where this host stands with its lease. Mastership writes it.
type phase struct {
	now      atomic.Int64
	served   atomic.Uint64
	watchers watchers

	duty         atomic.Pointer[lease.Duty]
	dutyWatchers watchers
}

// watchers get a wake-up each. They are added before the agent runs.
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

// Phase returns the phase of this host's lease. A host that is no candidate is always a standby.
func (d *Directory) Phase() lease.Phase { return lease.Phase(d.phase.now.Load()) }

// ServedTerm returns the term whose datastore this host gives to standbys; 0 = none.
func (d *Directory) ServedTerm() uint64 { return d.phase.served.Load() }

// SetPhase notes what Phase and ServedTerm return.
func (d *Directory) SetPhase(p lease.Phase, served uint64) {
	d.phase.served.Store(served)
	if lease.Phase(d.phase.now.Swap(int64(p))) == p {
		return
	}
	d.GossipTags()
	d.phase.watchers.wake()
}

// WatchPhase returns a channel that delivers after each change of the phase. Call it before the agent runs.
func (d *Directory) WatchPhase() <-chan struct{} { return d.phase.watchers.add() }

// Duty returns where this host stands with its lease, in full; nil = that is not known yet.
func (d *Directory) Duty() *lease.Duty { return d.phase.duty.Load() }

// SetDuty notes what Duty returns.
func (d *Directory) SetDuty(duty lease.Duty) {
	if was := d.Duty(); was != nil && *was == duty {
		return
	}
	d.phase.duty.Store(&duty)
	d.phase.dutyWatchers.wake()
}

// WatchDuty works like WatchPhase. On the master it delivers with each renewal.
func (d *Directory) WatchDuty() <-chan struct{} { return d.phase.dutyWatchers.add() }

// Role returns what this host is in the cluster.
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
// master, for gossip; "" = nowhere, since the API speaks plain http on loopback.
func (d *Directory) Endpoint() string {
	c := d.Config.Candidate
	switch {
	case c == nil || !strings.HasPrefix(c.ControlPlane.API.URL, "https:"):
		return ""
	case c.VIP != nil:
		return net.JoinHostPort(c.VIP.Address.Addr().String(), strconv.Itoa(c.VIP.Port))
	}
	return net.JoinHostPort(d.Addr.Load().String(), strconv.Itoa(config.PortOf(c.ControlPlane.API.URL)))
}
