package agent

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"time"

	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/avahi/lan"
)

const (
	// addressSettle delays the look at the addresses after a change: DHCP removes the old one first,
	// and for that moment another interface may seem better.
	addressSettle = 300 * time.Millisecond
	// addressTurn repeats the look, in case that the kernel does not tell of a change.
	addressTurn = 10 * time.Second
)

const (
	// bootLasts is how long after a boot interfaces and addresses may still appear: as long as systemd waits for them.
	bootLasts = 2 * time.Minute
	// betterLimit is how long the agent then waits for an interface that is connected and has no address yet.
	betterLimit = 10 * time.Second
)

// address returns the interface and the address at which the others reach this host.
func (a *agent) address() (ifname string, addr netip.Addr, err error) {
	if a.cluster.Config.Advertise.IsValid() {
		return a.cluster.Config.Interface, a.cluster.Config.Advertise, nil
	}
	return host.ChooseInterface(a.cluster.Config.Interface, a.cluster.VIP())
}

// awaitAddress returns when this host has its address. network-online.target would also wait for every other
// interface, two minutes for one without a cable. After the boot it does not wait for what looks like a mistake in the
// configuration.
func (a *agent) awaitAddress(ctx context.Context) error {
	begin := time.Now()
	for told := false; ; told = true {
		boots := leasefile.Boottime() < bootLasts
		_, _, err := a.address()
		mistake := validateNetwork(a.cluster.Config)
		switch err = cmp.Or(mistake, err); {
		case err == nil:
			if n, _ := lan.Look(); !boots || time.Since(begin) > betterLimit || a.cluster.Config.Interface != "" || !n.AwaitsAddress() {
				return nil
			}
			err = errors.New("another interface is connected, and has no address yet")
		case !boots && (mistake != nil || !errors.Is(err, lan.ErrNoAddress)):
			return err
		}
		if !told {
			a.cluster.Log.Info("the agent waits for its network", "why", err)
		}
		a.notify.Status("waits for its network: " + err.Error())
		if !wait.For(ctx, max(addressSettle, min(time.Since(begin)/60, 2*time.Second))) {
			return ctx.Err()
		}
	}
}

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
