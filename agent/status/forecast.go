package status

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/failover/switchover"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Forecast asks the arbiter what would happen if the master were lost. It waits for an arbiter.
func (r *Reporter) Forecast(ctx context.Context) (switchover.Forecast, error) {
	if err := r.cluster.Arbiter.Await(ctx); err != nil {
		return switchover.Forecast{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return r.ForecastNow(ctx)
}

// ForecastNow works like Forecast, but fails if there is no arbiter.
func (r *Reporter) ForecastNow(ctx context.Context) (switchover.Forecast, error) {
	s, err := cluster.CallArbiter(ctx, r.cluster.Arbiter, cluster.PathSummary, cluster.Empty{}, func(ctx context.Context, _ string, _ cluster.Empty) (Summary, error) { return r.summarize(ctx), nil })
	if err != nil {
		return switchover.Forecast{}, err
	}
	if s.Forecast == nil {
		return switchover.Forecast{}, cluster.ErrNoArbiter
	}
	sanitize.All(s.Forecast, sanitize.MaxItems)
	return *s.Forecast, nil
}

// ForecastSettled returns the forecast that decides on an order to hand over to a host; "" = to the
// best standby. A new arbiter may not have heard every candidate, and a standby that has just caught
// up is late until its next report. So before an order is refused, ForecastSettled waits for a
// report and asks again.
func (r *Reporter) ForecastSettled(ctx context.Context, to string) (switchover.Forecast, error) {
	f, err := r.Forecast(ctx)
	ready := f.Possible
	if to != "" {
		ready = switchover.StandbyCheck(to, f).Result == api.FindingOK
	}
	if err != nil || !f.Young && ready {
		return f, err
	}
	select {
	case <-time.After(3 * lease.Timings{TTL: r.cluster.Config.LeaseTTL}.Renew() / 2):
	case <-ctx.Done():
		return f, ctx.Err()
	}
	return r.Forecast(ctx)
}
