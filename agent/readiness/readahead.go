package readiness

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
)

// A lost master keeps its lease for some seconds more, in which nobody may take over. The standbys use this
// time to read what a takeover needs from the disk: on an SD card that takes as long as the lease. It needs no
// right to act, and harms nobody if the master comes back.

const (
	// readAheadPause is the least time between two reads, on a network that comes and goes.
	readAheadPause = time.Minute
	// silentAfter is one and a half heartbeats of an idle master.
	silentAfter = 1500 * time.Millisecond
)

// silentIn returns in what time the master counts as silent if nothing more is heard of it. False: its silence
// would not make this host take over.
func silentIn(r lease.CandidateReport) (time.Duration, bool) {
	return max(0, silentAfter-r.FreshAge), r.Ready && r.FreshAge > 0
}

// expectTakeover sets the time at which readAhead looks whether the master is silent. Waiting for the next
// report would waste up to a sixth of the lease.
func (c *Checker) expectTakeover(r lease.CandidateReport) {
	if d, ok := silentIn(r); ok {
		c.silence.Reset(d)
	} else {
		c.silence.Stop()
	}
}

// readAhead calls Prepare each time the master becomes silent, until ctx ends.
func (c *Checker) readAhead(ctx context.Context) error {
	var last time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-c.silence.C:
		}
		if age := c.cluster.Clock() - c.host.Follower.Position().FreshAt; age < silentAfter {
			c.silence.Reset(silentAfter - age)
		} else if time.Since(last) >= readAheadPause {
			last = time.Now()
			c.Prepare(ctx, "the master is silent")
		}
	}
}

// Prepare reads what a takeover needs from the disk into memory, or as much as it can before ctx ends.
func (c *Checker) Prepare(ctx context.Context, why string) {
	begin := time.Now()
	if n := host.ReadAhead(ctx, c.takeoverFiles(), c.spareMemory()); n > 0 {
		c.log.Info("read ahead for a takeover", "why", why, "bytes", n, "took", time.Since(begin).Round(time.Millisecond))
	}
}

// takeoverFiles lists what a takeover reads: the datastore, and the programs in the order of their start.
func (c *Checker) takeoverFiles() (paths []string) {
	if d, ok := c.host.Data.(host.FileLister); ok {
		paths = d.TakeoverFiles()
	}
	if c.host.Hot != nil {
		if hot, _, _ := c.host.Hot.Hot(); hot {
			return paths // the programs run, and reading the rest of them would only keep the card busy
		}
	}
	c.inspected.mu.Lock()
	defer c.inspected.mu.Unlock()
	for _, p := range c.inspected.facts.Programs {
		paths = append(paths, p.Path)
	}
	return paths
}

// spareMemory returns how many bytes may be read without driving out what the host needs now.
func (c *Checker) spareMemory() int64 {
	free, _ := c.monitor.Latest().MemoryAvailable.Get()
	return int64(free / 2)
}
