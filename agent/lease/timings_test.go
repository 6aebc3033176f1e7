package lease

import (
	"testing"
	"time"
)

// TestWaitsDoNotShrink: the waits for things outside relevo grow with a long lease, and stay with a short one.
func TestWaitsDoNotShrink(t *testing.T) {
	for name, wait := range map[string]func(Timings) time.Duration{
		"a switch":   Timings.SilentWait,
		"a restart":  Timings.RestartWait,
		"a boot":     Timings.BlackoutWait,
		"a volume":   func(tm Timings) time.Duration { return tm.Volume().TTL },
		"a handover": func(tm Timings) time.Duration { return HandOverLimit(tm.TTL) },
	} {
		short := wait(Timings{MinTTL})
		usual := wait(Timings{6 * time.Second})
		long := wait(Timings{12 * time.Second})
		if short != usual || long != 2*usual {
			t.Errorf("the wait for %s is %v, %v and %v with leases of 3, 6 and 12 s", name, short, usual, long)
		}
	}
}

// TestShortLeaseKeepsWaits covers waits that no lease has to contain.
func TestShortLeaseKeepsWaits(t *testing.T) {
	short := Timings{MinTTL}
	if got := NewHolder("n2", short, Lease{}, false).Watchdog(0); got != 2*time.Second {
		t.Errorf("the watchdog of a standby is %v", got)
	}
	if got := NewHolder("n1", short, Lease{Term: 1, Deadline: MinTTL}, true).Watchdog(0); got != 2*time.Second {
		t.Errorf("the watchdog of a master with a fresh lease is %v", got)
	}
	flapping := Arbiter{timings: short, policy: Policy{MaxFailovers: Unlimited}, failovers: map[uint64]Time{2: 0, 3: 0}}
	if got := flapping.backoff(time.Minute); got != 6*time.Second {
		t.Errorf("the first backoff is %v", got)
	}
}
