package readiness

import (
	"context"
	"errors"
	"fmt"
	"sync"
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
	if !c.host.AlwaysHot() {
		return c.warmOnSilence(ctx)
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

const (
	// warmMemory is the memory that must be available to start the API server before this host has the lease, in bytes:
	// what the server and its kine take, and the reserve at which they are stopped again.
	warmMemory = 450 << 20
	// warmLimit is how long that API server waits for a takeover. Without a quorum none may come for hours.
	warmLimit         = time.Minute
	warmCheckInterval = time.Second
)

// warmOnSilence starts the API server on the replica each time the master seems lost, until ctx ends. So a host that
// cannot keep it running still uses the wait for the lease.
func (c *Checker) warmOnSilence(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-c.silenceBegan:
		}
		if err := c.warmWhileSilent(ctx); err != nil && ctx.Err() == nil {
			c.log.Info("the API server did not start while the master was silent", "why", err)
		}
	}
}

// checkMayWarm returns the reason not to start the API server during a silence of the master, or nil.
func (c *Checker) checkMayWarm(ctx context.Context) error {
	if free, _ := c.monitor.Latest().MemoryAvailable.Get(); free < warmMemory {
		return fmt.Errorf("less than %d MiB of memory are available", warmMemory>>20)
	}
	if !c.host.Follower.Position().Complete {
		return errors.New("the replica is not complete")
	}
	if c.host.Address == nil {
		return nil
	}
	// A master that is only busy, or whose agent restarts, still answers for the virtual IP.
	owner, err := c.host.Address.Owner(ctx)
	if owner != nil {
		return fmt.Errorf("%s still answers for the virtual IP", owner)
	}
	return err
}

// warmWhileSilent runs the API server on the replica until a takeover uses it, a master is heard, or warmLimit is over.
func (c *Checker) warmWhileSilent(ctx context.Context) error {
	begin := c.cluster.Clock()
	needed := func() bool {
		now := c.cluster.Clock()
		return now-c.host.Follower.Position().FreshAt >= SilentAfter && now-begin < warmLimit
	}
	// A replica that lags behind a busy card is as old as one without a master, and the master may be lost later.
	for why := c.checkMayWarm(ctx); why != nil; why = c.checkMayWarm(ctx) {
		if !wait.For(ctx, warmCheckInterval) || c.cluster.Phase() != lease.Standby || !needed() {
			return why
		}
	}
	if c.cluster.Phase() != lease.Standby || !needed() {
		return nil
	}
	begin = c.cluster.Clock()
	c.log.Info("the master seems lost: the API server starts on the replica")
	var watcher sync.WaitGroup
	defer watcher.Wait()
	whileNeeded, cancel := context.WithCancel(ctx)
	defer cancel()
	watcher.Go(func() {
		for wait.For(whileNeeded, warmCheckInterval) {
			if c.cluster.Phase() == lease.Standby && !needed() {
				c.log.Info("this host has not taken over: the API server on the replica ends")
				cancel()
			}
		}
	})
	for {
		if err := c.host.Hot.Warm(whileNeeded); err != nil && whileNeeded.Err() == nil {
			return err
		}
		if !wait.For(whileNeeded, warmCheckInterval) {
			return c.host.Hot.Release(context.WithoutCancel(ctx))
		}
		if hot, _, _ := c.host.Hot.Hot(); !hot {
			return nil // a takeover has it, or has ended it
		}
	}
}
