package ops

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
)

// A manual failover waits until the old lease has surely ended, and meanwhile only the arbiter knows of the request.
// A new arbiter would promote a standby by itself, or none, and count the change as an automatic one. So the host on
// which the person typed the command resends the request to each new arbiter, until there is a new term.

// manualFailover is a person's request for a failover that an arbiter has accepted.
type manualFailover struct {
	request api.Order
	term    uint64 // the term that the failover ends
	arbiter string // the arbiter that knows of the request
}

// maxResends limits how often in a row resending may fail: the old master may be alive again, and then every
// arbiter refuses.
const maxResends = 3

// followFailover hands a failover to Run, which resends it if the arbiter changes. It replaces one that is still queued.
func (h *Handler) followFailover(f manualFailover) {
	for {
		select {
		case h.failovers <- f:
			return
		case <-h.failovers:
		}
	}
}

// Run follows the failovers that people request on this host, until ctx ends.
func (h *Handler) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case f := <-h.failovers:
			h.resendFailover(ctx, f)
		}
	}
}

// resendFailover sends the request of a manual failover to each new arbiter. It returns when there is a new term or
// a newer request, when maxResends attempts in a row have failed, or when a hand-over would have timed out.
func (h *Handler) resendFailover(ctx context.Context, failover manualFailover) {
	timings := lease.Timings{TTL: h.cluster.Config.LeaseTTL}
	ctx, cancel := context.WithTimeout(ctx, lease.HandOverLimit(timings.TTL))
	defer cancel()
	ticker := time.NewTicker(timings.RenewInterval() / 2)
	defer ticker.Stop()
	arbiterKnows := true
	var nextAttempt time.Time
	for attempts := 0; attempts < maxResends; {
		select {
		case <-ctx.Done():
			return
		case newer := <-h.failovers:
			h.followFailover(newer)
			return
		case <-ticker.C:
		}
		view, err := h.cluster.AgreedView(ctx)
		if err == nil && view.Term > failover.term {
			return
		}
		if err == nil && view.Arbiter != failover.arbiter {
			arbiterKnows = false
			failover.arbiter = view.Arbiter
			nextAttempt = time.Now().Add(timings.StaleAfter() + timings.RenewInterval()/2) // a new arbiter has to hear the others first
		}
		if arbiterKnows || failover.arbiter == "" || time.Now().Before(nextAttempt) {
			continue
		}
		attempts++
		if _, err := cluster.CallArbiter(ctx, h.cluster.Arbiter, PathRequest, failover.request, h.execute); err != nil {
			h.log.Warn("the new arbiter has not taken over the order to fail over",
				"arbiter", failover.arbiter, "by", failover.request.By, "err", err)
			nextAttempt = time.Now().Add(timings.RenewInterval())
			continue
		}
		arbiterKnows = true
		attempts = 0
	}
}
