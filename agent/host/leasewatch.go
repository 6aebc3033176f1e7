package host

import (
	"context"
	"errors"
	"time"

	"relevo.dev/relevo/systemd"
)

// Unit names the agent's own unit.
const Unit = "relevo.service"

// Names of the systemd timers that stop the control plane. The fence arms FenceTimer when the agent is
// gone. The agent arms guardTimer while it stops the units itself. They are two, since one that has gone
// off still runs while the other is armed.
const (
	FenceTimer = "relevo-fence"
	guardTimer = "relevo-guard"
)

// FenceUnits lists these timers and their services.
func FenceUnits() []string {
	return []string{FenceTimer + ".timer", guardTimer + ".timer", FenceTimer + ".service", guardTimer + ".service"}
}

// timerGuard is a [KillTimer] that survives the agent: a timer of systemd.
type timerGuard struct{ m *systemd.Manager }

func (g *timerGuard) Arm(ctx context.Context, in time.Duration) error {
	return g.m.After(ctx, guardTimer, in, "/usr/bin/relevo", "fence", "--now")
}

func (g *timerGuard) Disarm(ctx context.Context) error {
	return errors.Join(g.m.Disarm(ctx, guardTimer), g.m.Disarm(ctx, FenceTimer))
}
