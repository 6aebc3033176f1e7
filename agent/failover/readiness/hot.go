package readiness

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	// hotAfter is how long a host is a standby before its API server starts on the copy. After a
	// failover the boards have other work.
	hotAfter = 20 * time.Second
	hotCheck = 10 * time.Second
	// A start that failed is tried again after hotRetry, twice that, and so on up to hotRetryMost.
	hotRetry     = 30 * time.Second
	hotRetryMost = 30 * time.Minute
)

// keepHot has the API server run on this host's copy while the host is a standby, until ctx ends.
func (c *Checker) keepHot(ctx context.Context) error {
	if c.host.Hot == nil {
		return nil
	}
	t := time.NewTicker(hotCheck)
	defer t.Stop()
	next, was, retry := time.Now().Add(hotAfter), false, wait.Backoff{First: hotRetry, Longest: hotRetryMost}
	for {
		select {
		case <-ctx.Done():
			return nil
		case now := <-t.C:
			if c.cluster.Phase() != lease.Standby || !c.host.Follower.Position().Complete {
				next, was = now.Add(hotAfter), false
				continue
			}
			if now.Before(next) {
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
			next = time.Now().Add(pause)
		case hot && !was:
			c.log.Info("hot standby: the API server runs on the replica", "memory_mb", memory>>20)
			retry.Reset()
		}
		was = hot
	}
}
