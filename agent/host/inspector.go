package host

import (
	"context"
	"net"
	"net/netip"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host/sockets"
)

// NewInspector returns an Inspector for the control plane that a candidate is configured to run.
func NewInspector(candidate *config.Candidate, units controlplane.UnitReader) *controlplane.Inspector {
	cp := candidate.ControlPlane
	cfg := controlplane.InspectorConfig{
		Kind:         cp.Kind,
		Units:        cp.Units,
		StandbyUnits: cp.StandbyUnits,
		Identity:     cp.Identity,
		CanCopy:      cp.CanCopy,
		Systemd:      units,
		Port:         config.PortOf(cp.API.URL),
		DataDir:      cp.DataDir,
		Datastore:    cp.Datastore.Path,
		Listeners:    sockets.Listeners,
	}
	if candidate.VIP != nil {
		cfg.VIP = candidate.VIP.Address.Addr()
		cfg.Port = candidate.VIP.Port
		cfg.Own = func() netip.Addr { return ownAddressInNetwork(candidate.VIP.Address) }
	}
	return controlplane.NewInspector(cfg)
}

// ownAddressInNetwork returns this host's own address in the network of the virtual IP, or the zero Addr if it has none.
func ownAddressInNetwork(vip netip.Prefix) netip.Addr {
	addrs, _ := net.InterfaceAddrs()
	for _, addr := range addrs {
		if prefix, err := netip.ParsePrefix(addr.String()); err == nil && prefix.Addr() != vip.Addr() && vip.Contains(prefix.Addr()) {
			return prefix.Addr()
		}
	}
	return netip.Addr{}
}

// ownAddress returns the address, with its prefix length, that this host's control plane should use as its own. That is
// the host's address in the virtual IP's network, or else the configured address to advertise, or else the address of
// the interface that relevo's agent uses.
func ownAddress(cfg Config) netip.Prefix {
	if vip := cfg.Config.Candidate.VIP; vip != nil {
		if addr := ownAddressInNetwork(vip.Address); addr.IsValid() {
			return netip.PrefixFrom(addr, vip.Address.Bits())
		}
	}
	if addr := cfg.Config.Advertise; addr.IsValid() {
		return netip.PrefixFrom(addr, addr.BitLen())
	}
	network, _ := SurveyNetwork(cfg.Interface) // after an error, the result is the zero Prefix
	return network.Own
}

// adaptSettingsToHost updates the control plane's settings to the address that this host has now. A failure is only
// logged, since the control plane may start all the same.
func adaptSettingsToHost(ctx context.Context, cfg Config, inspector *controlplane.Inspector) {
	mayHaveAddress := func(addr netip.Addr) bool {
		found, err := HasAddress(addr)
		return found || err != nil
	}
	if err := inspector.AdaptToHost(ctx, ownAddress(cfg), mayHaveAddress); err != nil {
		cfg.Log.Warn("the settings of the control plane may not fit this host", "err", err)
	}
}
