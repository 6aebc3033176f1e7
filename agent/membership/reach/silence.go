package reach

import (
	"context"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// watchSilence sleeps unless this host is the arbiter, and misses the master's renewals.
func (c *Checker) watchSilence(ctx context.Context) {
	for wait.On(ctx, c.leases.HolderMissed()) {
		c.examineSilence(ctx)
		wait.For(ctx, lease.Timings{TTL: c.cluster.Config.LeaseTTL}.RenewInterval())
		select {
		case <-c.leases.HolderMissed(): // The silence may have ended since. If not, the arbiter says so again.
		default:
		}
	}
}

// examineSilence tells the arbiter whether the fault may be its own (R4). It begins with a plain connection, because
// the kept ones may have died with the master's. A master without power takes none, so its failover waits for nothing.
func (c *Checker) examineSilence(ctx context.Context) {
	state := c.cluster.Quorum.State()
	isOn := c.cluster.Port.Knock(ctx, state.Holder, connectLimit) == nil
	c.leases.Post(ctx, lease.Suspected{Term: state.Term, Yes: isOn})
	if !isOn {
		return
	}
	req := request{Connect: true, Unreachable: c.cluster.IsUnreachable(c.node)}
	witnesses := c.askAll(ctx, c.otherServers(), req, func() { c.leases.Post(ctx, lease.Suspected{Term: state.Term}) })
	if lease.IsUnreachable(witnesses) && ctx.Err() == nil {
		c.publish(true)
	}
}
