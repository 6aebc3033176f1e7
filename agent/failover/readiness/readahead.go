package readiness

import (
	"context"
	"sync"
	"time"

	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// A lost master keeps its lease for some seconds more, in which nobody may take over. The standbys use this
// time to read what a takeover needs from the disk: on an SD card that takes as long as the lease. Reading needs no
// lease, and does no harm if the master comes back.

// SilentAfter is how long a standby must hear nothing before it counts the master as silent: one and a half
// heartbeat intervals of an idle master.
const SilentAfter = 1500 * time.Millisecond

// timeUntilSilent returns in what time the master counts as silent if nothing more is heard of it. matters is false if
// its silence would not make this host take over.
func timeUntilSilent(r lease.CandidateReport) (remaining time.Duration, matters bool) {
	return max(0, SilentAfter-r.FreshAge), r.Ready && r.FreshAge > 0
}

// scheduleReadAhead sets the time at which readAhead checks whether the master is silent. Waiting for the next
// report would waste up to a sixth of the lease.
func (c *Checker) scheduleReadAhead(r lease.CandidateReport) {
	if d, ok := timeUntilSilent(r); ok {
		c.silenceTimer.Reset(d)
	} else {
		c.silenceTimer.Stop()
	}
}

// MasterSilent returns a channel, for one reader, that delivers when a ready standby begins to miss the heartbeats.
func (c *Checker) MasterSilent() <-chan struct{} { return c.masterSilent }

// readAhead calls Prepare each time the master becomes silent, until ctx ends. It also times a test write, for diskBusy.
func (c *Checker) readAhead(ctx context.Context) error {
	var readFor lease.Time // when the silence began for which this host has read
	var writes sync.WaitGroup
	defer writes.Wait()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-c.silenceTimer.C:
		}
		heardAt := c.host.Follower.Position().FreshAt
		if age := c.cluster.Clock() - heardAt; age < SilentAfter {
			c.silenceTimer.Reset(SilentAfter - age)
			continue
		}
		if heardAt == readFor {
			continue
		}
		readFor = heardAt
		wait.Wake(c.masterSilent)
		wait.Wake(c.silenceBegan)
		if c.testWriteBegan.CompareAndSwap(0, int64(c.cluster.Clock())) {
			writes.Go(func() {
				_ = c.host.Data.TryWrite(ctx) // only its duration matters here
				c.testWriteBegan.Store(0)
			})
		}
		c.Prepare(ctx, "the master is silent")
	}
}

// diskBusy reports whether the write that readAhead has tried is taking long. The arbiter then prefers another standby.
func (c *Checker) diskBusy(now lease.Time) bool {
	began := lease.Time(c.testWriteBegan.Load())
	return began != 0 && now-began >= time.Second
}

// maxDataAhead limits how much of the replica is read ahead: about what an SD card reads in the rest of a lease. The
// check in Prepare reads a larger replica by itself, and more reading ahead would compete with it for the card.
const maxDataAhead = 64 << 20

// Prepare reads what a takeover needs from the disk into memory and checks it, or as much as it can before ctx
// ends. It also asks who has the virtual IP. The checks run while the disk reads the programs. why is logged.
func (c *Checker) Prepare(ctx context.Context, why string) {
	begin := time.Now()
	budget := c.spareMemory()
	var checks sync.WaitGroup
	if a := c.host.Address; a != nil {
		checks.Go(func() { _, _ = a.Owner(ctx) }) // without an answer the takeover asks by itself
	}
	read := host.ReadAhead(ctx, c.host.Data.TakeoverFiles(), min(budget, maxDataAhead))
	checks.Go(func() {
		if err := c.host.Data.Precheck(ctx); err != nil && ctx.Err() == nil && c.cluster.Phase() == lease.Standby {
			c.log.Warn("a takeover on this host may fail", "err", err)
		}
	})
	read += host.ReadAhead(ctx, c.coldPrograms(), budget-read)
	checks.Wait()
	c.log.Info("read ahead for a takeover", "why", why, "bytes", read, "took", time.Since(begin).Round(time.Millisecond))
}

// coldPrograms lists the programs that a takeover has to start, in that order.
func (c *Checker) coldPrograms() (paths []string) {
	if c.host.AlwaysHot() {
		if hot, _, _ := c.host.Hot.Hot(); hot {
			return nil // a hot standby runs them already; reading their unused parts would only keep the card busy
		}
	}
	c.inspection.mu.Lock()
	defer c.inspection.mu.Unlock()
	for _, p := range c.inspection.facts.Programs {
		paths = append(paths, p.Path)
	}
	return paths
}

// spareMemory returns how many bytes may be read without driving out what the host needs now.
func (c *Checker) spareMemory() int64 {
	free, _ := c.monitor.Latest().MemoryAvailable.Get()
	return int64(free / 2)
}
