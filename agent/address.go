package agent

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease"
)

const (
	// addressSettle delays the look at the addresses after a change: DHCP removes the old one first,
	// and for that moment another interface may seem better.
	addressSettle = 300 * time.Millisecond
	// addressTurn repeats the look, in case that the kernel does not tell of a change.
	addressTurn = 10 * time.Second
)

// watchAddress tells the others when this host has another address, until ctx ends. It listens to the
// kernel, since a lease runs for seconds only, and nobody finds an arbiter at its old address.
func (a *agent) watchAddress(ctx context.Context) error {
	if a.cluster.Config.Advertise.IsValid() {
		return nil // it is configured
	}
	vip.WatchAddresses(ctx, addressSettle, addressTurn, a.cluster.Log, a.updateAddress)
	return nil
}

// updateAddress looks which address this host has now.
func (a *agent) updateAddress(ctx context.Context) {
	was := *a.cluster.Addr.Load()
	_, addr, err := host.ChooseInterface(a.cluster.Config.Interface, a.cluster.VIP())
	if err != nil || addr == was {
		return
	}
	a.cluster.Log.Warn("this host has another address now", "was", was.String(), "now", addr.String())
	a.cluster.Addr.Store(&addr)
	a.cluster.Port.Moved(was.String())
	if a.host != nil {
		a.mastership.Post(ctx, lease.ArbiterKnown{}) // what was asked from there is asked again
	}
	a.cluster.Pool.Restart(addr.String())
}
