package readiness

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	// hotStartDelay is how long a host is a standby before its API server starts on the replica. After a
	// failover the hosts have other work.
	hotStartDelay    = 20 * time.Second
	hotCheckInterval = 10 * time.Second
	// A start that failed is tried again after hotRetry, twice that, and so on up to hotRetryMax.
	hotRetry    = 30 * time.Second
	hotRetryMax = 30 * time.Minute
)

// runHotStandby has the API server run on this host's replica while the host is a standby, until ctx ends.
func (c *Checker) runHotStandby(ctx context.Context) error {
	if c.host.Hot == nil {
		return nil
	}
	ticker := time.NewTicker(hotCheckInterval)
	defer ticker.Stop()
	nextTry := time.Now().Add(hotStartDelay)
	wasHot := false
	retry := wait.Backoff{First: hotRetry, Longest: hotRetryMax}
	for {
		select {
		case <-ctx.Done():
			return nil
		case now := <-ticker.C:
			if c.cluster.Phase() != lease.Standby || !c.host.Follower.Position().Complete {
				nextTry = now.Add(hotStartDelay)
				wasHot = false
				continue
			}
			if now.Before(nextTry) {
				continue
			}
		}
		err := c.host.Hot.Warm(ctx)
		hot, memory, _ := c.host.Hot.Hot()
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			pause := retry.Next()
			c.log.Info("the API server does not run on this standby: a takeover has to start it", "why", err, "retry", pause)
			nextTry = time.Now().Add(pause)
		case hot && !wasHot:
			c.log.Info("hot standby: the API server runs on the replica", "memory_mb", memory>>20)
			retry.Reset()
		}
		wasHot = hot
	}
}
