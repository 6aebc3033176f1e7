package host

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// nodeGrace is the [NodeGrace] for every port of this host's API.
type nodeGrace struct {
	candidate *config.Candidate
	inspector *controlplane.Inspector
}

// Reserve blocks the API's ports for all processes of this host except relevo, for period. That keeps the controller
// manager from declaring Nodes lost after the API was silenced, until Renew has given them a new grace period.
func (g nodeGrace) Reserve(period time.Duration) error {
	return gate.ReservePorts(apiPorts(g.candidate, g.inspector.LastAPIPorts()), kube.SocketPriority, period)
}

// Renew restarts the grace period of each ready Node. It opens new connections, because TCP has backed off on those that
// existed while the API was silenced. Errors that a retry cannot cure are marked with [wait.Permanent].
func (g nodeGrace) Renew(ctx context.Context) error {
	client, err := kube.OpenMaster(g.candidate.ControlPlane.API)
	if err != nil {
		return wait.Permanent(err)
	}
	defer client.Close()
	err = client.RenewGrace(ctx)
	if kube.IsForbidden(err) {
		return wait.Permanent(err)
	}
	return err
}
