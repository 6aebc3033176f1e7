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
	// addressSettleDelay is the wait between a change of the addresses and reading them. DHCP removes the old
	// address first, and for that moment another interface may seem better.
	addressSettleDelay = 300 * time.Millisecond
	// addressPollInterval is how often the addresses are read in case the kernel fails to report a change.
	addressPollInterval = 10 * time.Second
)

const (
	// bootPeriod is how long after a boot interfaces and addresses may still appear: as long as systemd waits for them.
	bootPeriod = 2 * time.Minute
	// otherInterfaceTimeout is how long the agent waits during a boot for a connected interface that has no address yet.
	otherInterfaceTimeout = 10 * time.Second
)

// address returns the interface and the address at which the other members reach this host.
func (a *agent) address() (ifname string, addr netip.Addr, err error) {
	if a.cluster.Config.Advertise.IsValid() {
		return a.cluster.Config.Interface, a.cluster.Config.Advertise, nil
	}
	return host.ChooseInterface(a.cluster.Config.Interface, a.cluster.VIP())
}

// awaitAddress blocks until this host has its address. The agent cannot rely on network-online.target, which waits for
// every interface: two minutes for one without a cable. After the boot period, an error that looks like a mistake in
// the configuration is returned at once.
func (a *agent) awaitAddress(ctx context.Context) error {
	begin := time.Now()
	for logged := false; ; logged = true {
		booting := leasefile.Boottime() < bootPeriod
		_, _, addressErr := a.address()
		configErr := validateNetwork(a.cluster.Config)
		err := cmp.Or(configErr, addressErr)
		switch {
		case err == nil:
			network, _ := lan.Look()
			mayChooseAnother := booting && time.Since(begin) <= otherInterfaceTimeout && a.cluster.Config.Interface == ""
			if !mayChooseAnother || !network.AwaitsAddress() {
				return nil
			}
			err = errors.New("another interface is connected, and has no address yet")
		case !booting && (configErr != nil || !errors.Is(err, lan.ErrNoAddress)):
			return err
		}
		if !logged {
			a.cluster.Log.Info("the agent waits for its network", "why", err)
		}
		a.notify.Status("waits for its network: " + err.Error())
		backoff := min(time.Since(begin)/60, 2*time.Second)
		if !wait.For(ctx, max(addressSettleDelay, backoff)) {
			return ctx.Err()
		}
	}
}

// watchAddress publishes each change of this host's address, until ctx ends. It subscribes to the kernel's
// notifications, since a lease lasts only seconds, and nobody finds an arbiter at its old address.
func (a *agent) watchAddress(ctx context.Context) error {
	if a.cluster.Config.Advertise.IsValid() {
		return nil // it is configured
	}
	vip.WatchAddresses(ctx, addressSettleDelay, addressPollInterval, a.cluster.Log, a.updateAddress)
	return nil
}

// updateAddress reads this host's address and, if it has changed, moves the peer port and gossip to the new one.
func (a *agent) updateAddress(ctx context.Context) {
	previous := *a.cluster.Addr.Load()
	_, addr, err := host.ChooseInterface(a.cluster.Config.Interface, a.cluster.VIP())
	if err != nil || addr == previous {
		return
	}
	a.cluster.Log.Warn("this host has another address now", "was", previous.String(), "now", addr.String())
	a.cluster.Addr.Store(&addr)
	a.cluster.Port.Moved(previous.String())
	if a.host != nil {
		a.mastership.Post(ctx, lease.ArbiterKnown{}) // repeats the requests that were sent from the old address
	}
	a.cluster.Pool.Restart(addr.String())
}
