package sim

import (
	"testing"
	"time"
)

// lastingHandicap gives one host of a cluster that is in order a firewall or a full disk, for good.
func lastingHandicap(seed uint64, fault string) Config {
	return Config{Seed: seed, Length: 41 * time.Second, Calm: 30 * time.Second, Faults: 1, Only: []string{fault},
		Handicaps: true, Lasting: true, Writes: true}
}

var lastingHandicaps = []family{handicapped("firewall"), handicapped("disk full")}

func handicapped(fault string) family {
	return family{name: fault, exact: true, config: func(seed uint64) Config { return lastingHandicap(seed, fault) }, promise: checkHandicap}
}

// checkHandicap holds such a schedule to the bound of a disk that is found failed at once.
func checkHandicap(cfg Config, r Result) error {
	const lastWrites = 10 * time.Second // those of a lease that is running out prove nothing
	r.FailedAt += lastWrites
	return checkWritesResume(cfg, r, outageBounds["disk read-only"]-lastWrites)
}

// TestWritesResumeWithHandicap: whichever role has it, an API takes writes again after the next fault.
func TestWritesResumeWithHandicap(t *testing.T) {
	for _, f := range lastingHandicaps {
		roles := map[string]int{}
		f.play(t, max(250, *schedules/40), func(_ Config, r Result) { roles[r.Role]++ })
		for _, role := range []string{"master", "standby", "voter"} {
			if roles[role] == 0 || roles[role+" and arbiter"] == 0 {
				t.Errorf("%s has missed a role of the %s: %v", f.name, role, roles)
			}
		}
	}
}

// handicapsAmongOthers holds the rules of safety while they come and go together with other faults.
var handicapsAmongOthers = family{name: "handicaps among others", config: func(seed uint64) Config {
	cfg := config(seed)
	cfg.Handicaps = true
	cfg.Writes = true
	if seed%4 < 2 {
		cfg.Only = []string{"firewall", "disk full", "agent killed", "power cut", "isolated", "switchover"}
	}
	return cfg
}}

func TestHandicapsAmongOtherFaults(t *testing.T) { handicapsAmongOthers.play(t, *schedules/20, nil) }
