package host

import (
	"slices"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host/gate"
)

// apiGate is the [Gate] for every port of this host's API.
type apiGate struct {
	*gate.Gate
	candidate *config.Candidate
	inspector *controlplane.Inspector
}

// Shut reads the ports each time, since the settings of the control plane may change while the agent runs.
func (g apiGate) Shut() (gate.Queue, error) {
	ports := append(g.inspector.APIPorts(), uint16(config.PortOf(g.candidate.ControlPlane.API.URL)))
	if vip := g.candidate.VIP; vip != nil {
		ports = append(ports, uint16(vip.Port))
	}
	slices.Sort(ports)
	return gate.New(slices.Compact(ports)...).Shut()
}
