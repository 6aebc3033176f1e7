package host

import (
	"context"
	"errors"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/systemd"
)

// EnableStandbyUnits enables the standby units, such as k3s's agent, on a candidate that was removed from the cluster.
// relevo's agent never starts them again, so the host would stop being a Node. They are also started now, unless the
// control plane may still be running. The stored [WorkerState] is deleted.
func EnableStandbyUnits(ctx context.Context, cp config.ControlPlane) (err error) {
	err = ForgetWorker()
	manager := systemd.NewManager()
	defer manager.Close()
	stillMaster, activeErr := controlplane.New(controlplane.Config{Units: cp.Units, Manager: manager}).AnyActive(ctx)
	for _, unit := range cp.StandbyUnits {
		if state, stateErr := manager.State(ctx, unit); stateErr == nil && state.Load != "loaded" {
			continue
		}
		err = errors.Join(err, manager.Enable(ctx, unit))
		if activeErr == nil && !stillMaster {
			err = errors.Join(err, manager.Start(ctx, unit))
		}
	}
	return errors.Join(err, activeErr)
}
