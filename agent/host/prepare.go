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

// prepare readies the units of the control plane for an agent that has just started, and removes a virtual IP
// that is not configured any more.
func prepare(ctx context.Context, cp *controlplane.Units, m *systemd.Manager, units []string, address netip.Addr, log *slog.Logger) error {
	if err := hotstandby.Clean(ctx, m); err != nil {
		return fmt.Errorf("end the API server that ran for the standby: %w", err)
	}
	if err := TakeAddressBack(ctx, m, UnitDir, address); err != nil {
		return err
	}
	if was, err := leasefile.Read(leasefile.DefaultPath); err == nil {
		if err := refuseChangedUnits(ctx, m, was, units); err != nil {
			return err
		}
		if ip := formerVIP(was, address); ip.IsValid() {
			if err := vip.Remove(ctx, ip, log); err != nil {
				log.Error("the former virtual IP stays on this host until it boots", "err", err)
			}
		}
	}
	if err := cp.Check(ctx); err != nil {
		log.Error("the control plane cannot start on this host", "err", err)
	}
	return cp.InstallDropIns(ctx)
}

// CheckUnits returns why an agent on this host would refuse to start with these units.
func CheckUnits(ctx context.Context, units []string) error {
	was, err := leasefile.Read(leasefile.DefaultPath)
	if err != nil {
		return nil // no lease, so nothing runs on it
	}
	m := systemd.NewManager()
	defer m.Close()
	return refuseChangedUnits(ctx, m, was, units)
}

// formerVIP returns the virtual IP that an agent with another configuration has put on this host; invalid =
// there is none. The note of the lease names it: a host without the lease has no virtual IP.
func formerVIP(was leasefile.Lease, now netip.Addr) netip.Addr {
	if was.VIP == now {
		return netip.Addr{}
	}
	return was.VIP
}

// refuseChangedUnits refuses a configuration without a unit that runs here on the lease. The agent
// would not stop that unit when the lease ends, and it would run beside the next master. While no agent
// renews the lease, the fence stops it.
func refuseChangedUnits(ctx context.Context, m controlplane.Manager, was leasefile.Lease, units []string) error {
	for _, u := range was.Units {
		if slices.Contains(units, u) {
			continue
		}
		if s, err := m.State(ctx, u); err != nil || !s.Down() {
			return errors.Join(fmt.Errorf("this host is the master with %s, which is not among candidate.control_plane.units any more (%s): put it back, give the term to another host with `relevo switchover`, and change the units then",
				u, strings.Join(units, ", ")), err)
		}
	}
	return nil
}
