package host

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/host/sockets"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/avahi/lan"
)

// apiPorts returns all ports of the API, sorted: those from the control plane's settings, and those in relevo.yaml.
func apiPorts(c *config.Candidate, fromSettings []uint16) []uint16 {
	ports := append(slices.Clone(fromSettings), uint16(config.PortOf(c.ControlPlane.API.URL)))
	if c.VIP != nil {
		ports = append(ports, uint16(c.VIP.Port))
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// apiGate is the [Gate] for every port of this host's API.
type apiGate struct {
	*gate.Gate
	candidate *config.Candidate
	inspector *controlplane.Inspector
}

// Shut makes the kernel hold the API's responses, and returns their queue. It reads the ports on each call, since the
// control plane's settings may change while the agent runs.
func (g apiGate) Shut() (gate.Queue, error) {
	// A record of unconfirmed writes is obsolete now: the standbys get all earlier writes before they confirm again.
	_ = os.Remove(ungatedPath)
	return gate.New(apiPorts(g.candidate, g.inspector.APIPorts())...).Shut()
}

// apiFence is the [KernelFence] for every port of this host's API, and for the virtual IP.
type apiFence struct {
	candidate *config.Candidate
	inspector *controlplane.Inspector
}

// Until lets the API's ports and the virtual IP send until deadline, with the exceptions in scope.
func (f apiFence) Until(deadline lease.Time, scope FenceScope) error {
	fence := gate.Fence{Ports: apiPorts(f.candidate, f.inspector.LastAPIPorts()), Muted: scope.Muted, Clock: leasefile.Boottime}
	if vip := f.candidate.VIP; vip != nil && !scope.SparesAddress {
		fence.VIP = vip.Address.Addr()
	}
	return fence.Until(deadline)
}

// Covers returns nil if the fence's rules apply to everything that the API sends. It connects to each API port at each
// address of this host, and requires the other end to be a socket of the host itself, because the packets of a port that
// is forwarded to a container do not pass the rules.
func (f apiFence) Covers(ctx context.Context) error {
	if f.candidate.ControlPlane.Kind != config.KindUnits { // k3s and kubeadm use the host's network
		return nil
	}
	addrs, err := lan.Addresses()
	if err != nil {
		return fmt.Errorf("list this host's addresses: %w", err)
	}
	for _, port := range apiPorts(f.candidate, f.inspector.LastAPIPorts()) {
		for _, addr := range addrs {
			if err := sockets.CheckNotForwarded(ctx, netip.AddrPortFrom(netip.AddrFrom4([4]byte(addr.IP.To4())), port)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (apiFence) Intact() bool { return gate.HasFence() }

func (apiFence) Lift(stopped bool) error { return gate.Lift(stopped) }

func (f apiFence) GuardAddress(period, holdResets time.Duration) error {
	guard := gate.AddressGuard{VIP: f.candidate.VIP.Address.Addr(), Ports: apiPorts(f.candidate, f.inspector.LastAPIPorts())}
	return guard.Set(period, holdResets)
}

func (apiFence) LiftAddressGuard() error { return gate.LiftAddressGuard() }
