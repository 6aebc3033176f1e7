package sim

import (
	"fmt"
	"testing"
	"time"
)

// outageBounds has, for each fault of a disk, the time within which an API takes writes again. With the longest lease
// of the simulator a power cut takes up to 20 s.
var outageBounds = map[string]time.Duration{"disk read-only": 35 * time.Second, "disk drops off": 35 * time.Second, "disk hangs": 80 * time.Second}

// lastingDiskFault ends one disk for good, in a cluster that is in order.
func lastingDiskFault(seed uint64, fault string) Config {
	return Config{Seed: seed, Length: 2 * time.Minute, Calm: 30 * time.Second, Faults: 1, Only: []string{fault},
		Disks: true, Lasting: true, Writes: true, Asynchronous: seed%4 == 1}
}

var lastingDiskFaults = []family{failedDisk("disk read-only"), failedDisk("disk drops off"), failedDisk("disk hangs")}

// failedDisk holds a schedule with one such fault to its bound, and to losing no confirmed write.
func failedDisk(fault string) family {
	return family{
		name:    fault,
		exact:   true,
		config:  func(seed uint64) Config { return lastingDiskFault(seed, fault) },
		promise: func(cfg Config, r Result) error { return checkWritesResume(cfg, r, outageBounds[fault]) },
	}
}

func checkWritesResume(cfg Config, r Result, bound time.Duration) error {
	if err := noLoss(r); err != nil && !cfg.Asynchronous {
		return err
	}
	for _, write := range r.Writes {
		if write.Call > int64(r.FailedAt) && write.Done <= int64(r.FailedAt+bound) {
			return nil
		}
	}
	return fmt.Errorf("no API took a write within %v", bound)
}

// TestWritesResumeAfterDiskFailure: with a sound majority and a standby that has the writes, an API takes writes
// again, whatever one disk does.
func TestWritesResumeAfterDiskFailure(t *testing.T) {
	for _, f := range lastingDiskFaults {
		failovers := 0
		rounds := *schedules / 40
		f.play(t, rounds, func(_ Config, r Result) { failovers += r.Failovers })
		if failovers < rounds/4 {
			t.Errorf("%s: only %d of %d schedules hit the master", f.name, failovers, rounds)
		}
	}
}

// disksAmongOthers holds the rules of safety while disks fail and return together with any other fault.
var disksAmongOthers = family{name: "disks among others", config: func(seed uint64) Config {
	cfg := config(seed)
	cfg.Disks = true
	cfg.Writes = true
	return cfg
}}

func TestDisksAmongOtherFaults(t *testing.T) { disksAmongOthers.play(t, *schedules/10, nil) }
