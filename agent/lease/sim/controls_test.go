//go:build mutants

package sim

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// luckySeeds says where the search for a rare schedule begins. If a change shifts the dice, the search only takes
// longer, and logs the seed to put here.
var luckySeeds = map[string]uint64{"the end of ExecCondition": 511, "unreachable arbiter": 683}

func firstSeed(control string) uint64 { return max(1, luckySeeds[control]) }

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
			failed, _, done := play(firstSeed(c.name), func(done int64) bool { return done < int64(6**schedules) }, mk, true)
			if failed == 0 {
				t.Fatalf("%d schedules did not notice that the protection was off", done)
			}
			t.Logf("noticed after %d schedules, with seed %d: %s", done, failed, Run(mk(failed)).Violation)
		})
	}
}

// TestDiskNegativeControls: without D1 or D3 a hung master is never replaced, and without D4 a write is lost.
func TestDiskNegativeControls(t *testing.T) {
	for off, fault := range map[string]string{"lag ends": "disk hangs", "abandon": "disk hangs", "unproven": "disk drops off"} {
		t.Run(off, func(t *testing.T) {
			lease.SwitchOff(off)
			defer lease.SwitchOff("")
			for seed := uint64(1); seed <= 100; seed++ {
				cfg := lastingDiskFault(seed, fault)
				if err := checkRecovery(cfg, Run(cfg)); err != nil {
					t.Logf("noticed with seed %d: %v", seed, err)
					return
				}
			}
			t.Error("no schedule noticed that the protection was off")
		})
	}
}

// TestHandicapNegativeControls: without R2 an unreachable host is promoted. Without R3, or without the room that a
// voter reserves, no API takes writes.
func TestHandicapNegativeControls(t *testing.T) {
	for off, fault := range map[string]string{"unreachable standby": "firewall", "unreachable arbiter": "firewall", "reserve": "disk full"} {
		t.Run(off, func(t *testing.T) {
			for seed := firstSeed(off); seed < firstSeed(off)+2000; seed++ { // Only one schedule in 200 needs R3.
				cfg := lastingHandicap(seed, fault)
				cfg.NoReserve = off == "reserve"
				lease.SwitchOff(off)
				err := checkHandicap(cfg, Run(cfg))
				lease.SwitchOff("")
				cfg.NoReserve = false
				if err != nil && checkHandicap(cfg, Run(cfg)) == nil { // A schedule that fails anyway proves nothing.
					t.Logf("noticed with seed %d: %v", seed, err)
					return
				}
			}
			t.Error("no schedule noticed that the protection was off")
		})
	}
}
