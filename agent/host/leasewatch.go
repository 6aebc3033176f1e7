package host

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/systemd"
)

const (
	// Unit is the agent's own unit.
	Unit = "relevo.service"
	// LeaseWatchUnit runs beside a control plane, and stops it when the lease ends.
	LeaseWatchUnit = "relevo-lease-watch.service"
)

// watchJobLimit bounds the wait for systemd, which carries on with the job afterwards.
const watchJobLimit = time.Second

// unitWatch is the real [LeaseWatch], which runs as [LeaseWatchUnit].
type unitWatch struct{ manager *systemd.Manager }

func (w unitWatch) Start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, watchJobLimit)
	defer cancel()
	return w.manager.Start(ctx, LeaseWatchUnit)
}

func (w unitWatch) Stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, watchJobLimit)
	defer cancel()
	return w.manager.Stop(ctx, LeaseWatchUnit)
}

func (unitWatch) Asleep() bool { return leasefile.WatchAsleep(leasefile.DefaultPath) }
