//go:build mutants

package sim

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// luckySeeds says where the search for a rare schedule begins. If a change shifts the dice, the search only takes
// longer, and logs the seed to put here.
var luckySeeds = map[string]uint64{"the end of ExecCondition": 729, "unreachable arbiter": 683, "announce": 2586, "forfeit": 1186}

func firstSeed(control string) uint64 { return max(*first, luckySeeds[control]) }

// mustFind returns a seed with which a control is noticed.
func mustFind(t *testing.T, control string, count uint64, notices func(seed uint64) bool) uint64 {
	t.Helper()
	from := firstSeed(control)
	found := search(from, func(seed uint64) bool { return seed < from+count }, notices)
	if found == 0 {
		t.Fatalf("%d schedules did not notice that the protection was off", count)
	}
	t.Logf("noticed after %d schedules, with seed %d", found-from+1, found)
	return found
}

// mustBreak finds a schedule of the family that fails with a protection off, and passes with all on. set changes its
// configuration, and may be nil.
func (f family) mustBreak(t *testing.T, off string, set func(*Config)) {
	t.Helper()
	lease.SwitchOff(off)
	defer lease.SwitchOff("")
	seed := mustFind(t, off, 20_000, func(seed uint64) bool {
		cfg := f.config(seed)
		if set != nil {
			set(&cfg)
		}
		_, err := f.run(cfg)
		return err != nil
	})
	lease.SwitchOff("")
	if _, err := f.run(f.config(seed)); err != nil {
		t.Errorf("seed %d fails anyway, and proves nothing: %v", seed, err)
	}
}

// TestNegativeControls switches off each protection. A schedule must notice: a control that
// stays green means that the simulator does not look where it should.
func TestNegativeControls(t *testing.T) {
	for _, c := range []struct {
		name string
		off  string
		set  func(*Config)
	}{
		{"S3 wait", "S3 wait", nil},
		{"the holder's own deadline", "deadline", func(c *Config) { c.NoWatch = true }},
		{"term check", "term", nil},
		{"first ack", "first ack", nil},
		{"the machine of the holder", "machine", func(c *Config) { c.Only = append(c.Only, "copied card", "switchover", "power cut") }},
		{"the receipt of a release", "receipt", func(c *Config) { c.Only = []string{"late release"} }},
		{"the fence under units that wait", "fenced", func(c *Config) { c.NoWatch, c.Only = true, []string{"isolated"} }},
		{"a pledge", "pledge", func(c *Config) { c.Faults, c.Only = 12, []string{"bridge", "ring", "votes stall"} }},
		{"the pledges that a voter may have forgotten", "blind", pledgesAndRestarts},
		{"the log that a voter applies before it pledges", "", func(c *Config) { pledgesAndRestarts(c); c.NoCatchUp = true }},
		{"the lease watch", "", func(c *Config) { c.NoWatch = true }},
		{"a watch that needs no exit", "", func(c *Config) { c.WatchAfterExit, c.Only = true, []string{"agent cannot exit"} }},
		{"the kernel fence", "", func(c *Config) { c.NoKernelFence, c.Only = true, []string{"disk stalls"} }},
		{"ExecCondition", "", func(c *Config) { c.NoExecCondition = true }},
		{"the end of ExecCondition", "", func(c *Config) {
			// Rare: an agent is killed twice, and units start between the last kill of the
			// fence and the end of the lease.
			c.NoStartMargin, c.Faults, c.Length = true, 150, 5*time.Minute
			c.Only = []string{"agent stopped", "started by hand"}
		}},
		{"the fence device's honesty", "", func(c *Config) { c.LyingFence = true }},
		{"the others' memory of a vote", "", func(c *Config) {
			c.NoMemory, c.Faults, c.Length = true, 120, 5*time.Minute
			c.Only = []string{"older card", "halves", "isolated", "one way", "power cut"}
		}},
		{"quorum confirmation", "", func(c *Config) {
			// Rare: an arbiter slept through the election of the next one, and a holder hears
			// only the old one.
			c.NoConfirm, c.Faults, c.Length = true, 120, 5*time.Minute
			c.Only = []string{"host frozen", "agent stopped", "halves", "bridge", "isolated", "one way", "slow network"}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			lease.SwitchOff(c.off)
			defer lease.SwitchOff("")
			mk := func(seed uint64) Config {
				cfg := config(seed)
				if c.set != nil {
					c.set(&cfg)
				}
				return cfg
			}
			failed := mustFind(t, c.name, 60_000, func(seed uint64) bool { return Run(mk(seed)).Unsafe })
			t.Log(Run(mk(failed)).Violation)
		})
	}
}

// TestDiskNegativeControls: without D1 or D3 a hung master is never replaced, and without D4 a write is lost.
func TestDiskNegativeControls(t *testing.T) {
	for off, fault := range map[string]string{"lag ends": "disk hangs", "abandon": "disk hangs", "unproven": "disk drops off"} {
		t.Run(off, func(t *testing.T) { failedDisk(fault).mustBreak(t, off, nil) })
	}
}

// TestHandicapNegativeControls: without R2 an unreachable host is promoted. Without R3, or without the room that a
// voter reserves, no API takes writes.
func TestHandicapNegativeControls(t *testing.T) {
	for off, fault := range map[string]string{"unreachable standby": "firewall", "unreachable arbiter": "firewall", "reserve": "disk full"} {
		t.Run(off, func(t *testing.T) {
			handicapped(fault).mustBreak(t, off, func(c *Config) { c.NoReserve = off == "reserve" })
		})
	}
}
