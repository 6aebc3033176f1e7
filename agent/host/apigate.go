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

// Shut makes the kernel hold the API's responses until the standbys have confirmed the writes, and returns the queue of
// those packets. It reads the ports on each call, since the control plane's settings may change while the agent runs.
// It also deletes the record of [NoteIfUngated].
func (g apiGate) Shut() (gate.Queue, error) {
	// That record says that the API has acknowledged writes without the standbys. It is obsolete now: the standbys get
	// all earlier writes before they confirm again.
	_ = os.Remove(ungatedPath)
	return gate.New(apiPorts(g.candidate, g.inspector.APIPorts())...).Shut()
}

// apiFence is the [KernelFence] for every port of this host's API, and for the virtual IP.
type apiFence struct {
	candidate *config.Candidate
	inspector *controlplane.Inspector
}

// Until sets the kernel fence: the API's ports and the virtual IP may send packets until deadline, the end of the
// lease. scope can silence the ports at once, or exempt the virtual IP.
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

// Lift removes the fence's rules. stopped means that the control plane has stopped, so its unsent responses must never
// leave.
func (apiFence) Lift(stopped bool) error { return gate.Lift(stopped) }

// GuardAddress keeps a standby that borrows the virtual IP from being mistaken for the master, for period. During the
// first holdResets of that period the address sends no TCP resets. See [gate.AddressGuard].
func (f apiFence) GuardAddress(period, holdResets time.Duration) error {
	guard := gate.AddressGuard{VIP: f.candidate.VIP.Address.Addr(), Ports: apiPorts(f.candidate, f.inspector.LastAPIPorts())}
	return guard.Set(period, holdResets)
}

func (apiFence) LiftAddressGuard() error { return gate.LiftAddressGuard() }
