package host

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/controlplane/hotstandby"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/systemd"
)

// prepare runs when the agent starts. It cleans up after the previous agent (the API server of a hot standby, and a
// virtual IP that is no longer configured) and after an earlier removal of relevo ([AddressUnit]). Then it installs the
// drop-ins that bind the control plane's units to the lease. It fails if a unit that was started under this host's
// lease still runs, but is no longer configured.
func prepare(ctx context.Context, controlPlane *controlplane.Units, manager *systemd.Manager, units []string, configuredVIP netip.Addr, log *slog.Logger) error {
	if err := hotstandby.Clean(ctx, manager); err != nil {
		return fmt.Errorf("end the API server that ran for the standby: %w", err)
	}
	if err := TakeAddressBack(ctx, manager, UnitDir, configuredVIP); err != nil {
		return err
	}
	if recorded, err := leasefile.Read(leasefile.DefaultPath); err == nil {
		if err := refuseChangedUnits(ctx, manager, recorded, units); err != nil {
			return err
		}
		if ip := formerVIP(recorded, configuredVIP); ip.IsValid() {
			if err := vip.Remove(ctx, ip, log); err != nil {
				log.Error("the former virtual IP stays on this host until it boots", "err", err)
			}
		}
	}
	if err := controlPlane.Check(ctx); err != nil {
		log.Error("the control plane cannot start on this host", "err", err)
	}
	return controlPlane.InstallDropIns(ctx)
}

// CheckUnits checks a new list of control-plane units before the agent restarts with it. It returns an error if this
// host is the master and a running unit is missing from the list, since the agent would then refuse to start.
func CheckUnits(ctx context.Context, units []string) error {
	recorded, err := leasefile.Read(leasefile.DefaultPath)
	if err != nil {
		return nil // this host is not the master
	}
	manager := systemd.NewManager()
	defer manager.Close()
	return refuseChangedUnits(ctx, manager, recorded, units)
}

// formerVIP returns the virtual IP in the recorded lease if the configuration no longer has that address, and otherwise
// the zero Addr. The previous agent has put such an address on this host, and it has to be removed.
func formerVIP(recorded leasefile.Lease, configured netip.Addr) netip.Addr {
	if recorded.VIP == configured {
		return netip.Addr{}
	}
	return recorded.VIP
}

// refuseChangedUnits returns an error if a unit of the recorded lease may still be running, but is missing from units.
// The agent would not stop that unit when the lease ends, so it would run alongside the next master. If the agent
// refuses to start instead, nothing renews the lease, and the fence stops the unit.
func refuseChangedUnits(ctx context.Context, manager controlplane.Manager, recorded leasefile.Lease, units []string) error {
	for _, unit := range recorded.Units {
		if slices.Contains(units, unit) {
			continue
		}
		if state, err := manager.State(ctx, unit); err != nil || !state.Down() {
			return errors.Join(fmt.Errorf("this host is the master with %s, which is not among candidate.control_plane.units any more (%s): put it back, give the term to another host with `relevo switchover`, and change the units then",
				unit, strings.Join(units, ", ")), err)
		}
	}
	return nil
}
