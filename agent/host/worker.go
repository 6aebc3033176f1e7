package host

import (
	"context"
	"errors"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/systemd"
)

// EnableStandbyUnits enables and starts the standby units of a candidate that was removed. Its agent never starts them again,
// and its Node would be lost.
func EnableStandbyUnits(ctx context.Context, cp config.ControlPlane) (err error) {
	err = ForgetWorker()
	m := systemd.NewManager()
	defer m.Close()
	stillMaster, lookErr := controlplane.New(controlplane.Config{Units: cp.Units, Manager: m}).AnyActive(ctx)
	for _, unit := range cp.StandbyUnits {
		if s, stateErr := m.State(ctx, unit); stateErr == nil && s.Load != "loaded" {
			continue
		}
		if err = errors.Join(err, m.Enable(ctx, unit)); lookErr == nil && !stillMaster {
			err = errors.Join(err, m.Start(ctx, unit))
		}
	}
	return errors.Join(err, lookErr)
}
