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

// checkHandicap holds such a schedule to the bound of a disk that is found failed at once.
func checkHandicap(cfg Config, r Result) error {
	const lastWrites = 10 * time.Second // those of a lease that is running out prove nothing
	r.FailedAt += lastWrites
	return checkWritesResume(cfg, r, outageBounds["disk read-only"]-lastWrites)
}

// TestWritesResumeWithHandicap: whichever role has it, an API takes writes again after the next fault.
func TestWritesResumeWithHandicap(t *testing.T) {
	for _, fault := range handicapFaults {
		roles := map[string]int{}
		for seed := *first; seed < *first+uint64(max(250, *schedules/40)); seed++ {
			cfg := lastingHandicap(seed, fault.name)
			r := Run(cfg)
			if err := checkHandicap(cfg, r); err != nil {
				_, story := replayed(cfg)
				t.Fatalf("%s on the %s, seed %d: %v\n%s", fault.name, r.Role, seed, err, story)
			}
			roles[r.Role]++
		}
		for _, role := range []string{"master", "standby", "voter"} {
			if roles[role] == 0 || roles[role+" and arbiter"] == 0 {
				t.Errorf("%s has missed a role of the %s: %v", fault.name, role, roles)
			}
		}
	}
}

// TestHandicapsAmongOtherFaults holds the rules of safety while they come and go together with other faults.
func TestHandicapsAmongOtherFaults(t *testing.T) {
	mk := func(seed uint64) Config {
		cfg := config(seed)
		cfg.Handicaps = true
		cfg.Writes = true
		if seed%4 < 2 {
			cfg.Only = []string{"firewall", "disk full", "agent killed", "power cut", "isolated", "switchover"}
		}
		return cfg
	}
	if failed, _, _ := play(*first, func(done int64) bool { return done < int64(*schedules/20) }, mk, false); failed != 0 {
		report(t, mk(failed))
	}
}
