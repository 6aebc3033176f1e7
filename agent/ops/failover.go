package ops

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
)

// A failover that a person orders waits until the old lease has surely ended, and only the arbiter knows of
// the order. A new arbiter would promote a standby by itself then, or none, and count the change as an
// automatic one. So the host on which the person typed gives the order again to each new arbiter, until there
// is a new term.

// orderedFailover is a failover that an arbiter has accepted.
type orderedFailover struct {
	order   api.Order
	term    uint64 // that ends
	arbiter string // that knows of it
}

// maxRepeats limits how often an order is given again: the old master may be alive again, and then every
// arbiter refuses.
const maxRepeats = 3

// followFailover has Run give an order again if the arbiter changes. A newer order takes the place of an older.
func (h *Handler) followFailover(f orderedFailover) {
	for {
		select {
		case h.failovers <- f:
			return
		case <-h.failovers:
		}
	}
}

// Run follows the failovers that people order here until ctx ends.
func (h *Handler) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case f := <-h.failovers:
			h.repeat(ctx, f)
		}
	}
}

// repeat gives the order f again to each new arbiter, until there is a new term or a newer order.
func (h *Handler) repeat(ctx context.Context, f orderedFailover) {
	timings := lease.Timings{TTL: h.cluster.Config.LeaseTTL}
	ctx, cancel := context.WithTimeout(ctx, lease.HandOverLimit(timings.TTL))
	defer cancel()
	t := time.NewTicker(timings.Renew() / 2)
	defer t.Stop()
	knows := true     // the present arbiter knows of the order
	var due time.Time // the next attempt: a new arbiter has to hear the others first
	for tries := 0; tries < maxRepeats; {
		select {
		case <-ctx.Done():
			return
		case newer := <-h.failovers:
			h.followFailover(newer)
			return
		case <-t.C:
		}
		v, err := h.cluster.Agreed(ctx)
		if err == nil && v.Term > f.term {
			return
		}
		if err == nil && v.Arbiter != f.arbiter {
			knows, f.arbiter, due = false, v.Arbiter, time.Now().Add(timings.Stale()+timings.Renew()/2)
		}
		if knows || f.arbiter == "" || time.Now().Before(due) {
			continue
		}
		tries++
		if _, err := cluster.CallArbiter(ctx, h.cluster.Arbiter, PathOrder, f.order, h.order); err != nil {
			h.log.Warn("the new arbiter has not taken over the order to fail over", "arbiter", f.arbiter, "by", f.order.By, "err", err)
			due = time.Now().Add(timings.Renew())
			continue
		}
		knows, tries = true, 0
	}
}
