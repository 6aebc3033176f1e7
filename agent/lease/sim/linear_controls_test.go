//go:build mutants

package sim

import (
	"testing"

	"relevo.dev/relevo/agent/lease"
)

// TestNegativeControlsLinearizable switches off the simulator's own invariants, too. The
// histories alone must show the broken protection.
func TestNegativeControlsLinearizable(t *testing.T) {
	for _, c := range []struct {
		name string
		off  string
		set  func(*Config)
	}{
		{"S3 wait", "S3 wait", nil},
		{"the holder's own deadline", "deadline", func(c *Config) { c.NoWatch = true }},
		{"term check", "term", nil},
		{"the lease watch", "", func(c *Config) { c.NoWatch = true }},
		{"quorum confirmation", "", func(c *Config) {
			c.NoConfirm, c.Faults = true, 40
			c.Only = []string{"host frozen", "agent stopped", "halves", "bridge", "isolated", "one way", "slow network"}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			lease.SwitchOff(c.off)
			defer lease.SwitchOff("")
			mustFind(t, c.name+" in a history", 20_000, func(seed uint64) bool {
				cfg := histories.config(seed)
				cfg.Blind = true
				if c.set != nil {
					c.set(&cfg)
				}
				return linearizable(Run(cfg)) != nil
			})
		})
	}
}

// TestNegativeControlsNoLoss switches off each rule of the synchronous copy. The clients alone must show it.
func TestNegativeControlsNoLoss(t *testing.T) {
	for name, off := range map[string]string{"the master goes on before the removal is committed": "removal", "a standby outside the set is promoted": "outside"} {
		t.Run(name, func(t *testing.T) { besideLaggingStandby.mustBreak(t, off, func(c *Config) { c.Blind = true }) })
	}
}

// TestNegativeControlsLasting switches off each rule for lasting writes.
func TestNegativeControlsLasting(t *testing.T) {
	for _, off := range []string{"store", "announce", "lasting", "forfeit", "storer"} {
		t.Run(off, func(t *testing.T) { powerCuts.mustBreak(t, off, nil) })
	}
}

// TestNegativeControlsNewest: without L6 an old image is served, and without L7 the API does not return.
func TestNegativeControlsNewest(t *testing.T) {
	for off, f := range map[string]family{"acknowledged": oldImage, "lasting only": unfitStandbys} {
		t.Run(off, func(t *testing.T) { f.mustBreak(t, off, nil) })
	}
}
