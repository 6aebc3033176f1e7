package host

import (
	"context"
	"net"
	"net/netip"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host/sockets"
)

// NewInspector makes an Inspector of the control plane that a candidate is configured to run.
func NewInspector(c *config.Candidate, m controlplane.UnitReader) *controlplane.Inspector {
	cp := c.ControlPlane
	in := controlplane.InspectorConfig{Kind: cp.Kind, Units: cp.Units, StandbyUnits: cp.StandbyUnits, Identity: cp.Identity, CanCopy: cp.CanCopy,
		Systemd: m, Port: config.PortOf(cp.API.URL), DataDir: cp.DataDir, Datastore: cp.Datastore.Path, Listeners: sockets.Listeners}
	if c.VIP != nil {
		in.VIP, in.Port = c.VIP.Address.Addr(), c.VIP.Port
		in.Own = func() netip.Addr { return addressBeside(c.VIP.Address) }
	}
	return controlplane.NewInspector(in)
}

// addressBeside returns this host's own address in the network of the virtual IP.
func addressBeside(vip netip.Prefix) netip.Addr {
	all, _ := net.InterfaceAddrs()
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr() != vip.Addr() && vip.Contains(p.Addr()) {
			return p.Addr()
		}
	}
	return netip.Addr{}
}

// ownNetwork returns the address at which the control plane of this host is its own, with its network: the one
// beside the virtual IP, or else that of the agent.
func ownNetwork(h Config) netip.Prefix {
	if v := h.Config.Candidate.VIP; v != nil {
		if a := addressBeside(v.Address); a.IsValid() {
			return netip.PrefixFrom(a, v.Address.Bits())
		}
	}
	if a := h.Config.Advertise; a.IsValid() {
		return netip.PrefixFrom(a, a.BitLen())
	}
	n, _ := Survey(h.Interface) // invalid without an address
	return n.Own
}

// makeOwn fits the settings of the control plane to the address that this host has now. A failure stops nothing:
// the control plane may start all the same.
func makeOwn(ctx context.Context, h Config, i *controlplane.Inspector) {
	has := func(a netip.Addr) bool {
		there, err := HasAddress(a)
		return there || err != nil
	}
	if err := i.MakeOwn(ctx, ownNetwork(h), has); err != nil {
		h.Log.Warn("the settings of the control plane may not fit this host", "err", err)
	}
}
