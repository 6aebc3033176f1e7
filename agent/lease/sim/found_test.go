package sim

import (
	"testing"
	"time"
)

// TestFoundSeeds plays schedules that have failed.
func TestFoundSeeds(t *testing.T) {
	for _, c := range []struct {
		what   string
		family family
		seed   uint64
		ttl    time.Duration // 0 = the seed decides
	}{
		{"a fenced master without confirmers boots onto older data", singleFault, 400227, 0},
		{"the arbiter is unplugged for a third of a short lease", harmless("no arbiter"), 203772, 3 * time.Second},
		{"the switch is off for a third of a short lease", harmless("switch off"), 8178, 0},
		{"a freeze outlasts the other faults", wordOfTheArbiter, 100012, 0},
		{"a stall outlasts the other faults", wordOfTheArbiter, 201472, 0},
		{"a new holder waits to be cleared beside an unreachable voter", handicapped("firewall"), 641, 0},
		{"a copy of the master's card has its last writes after a blackout", disksAmongOthers.withoutLeaseExtensions(), 1798966624231, 0},
		{"a copy of the master's card follows a release", disksAmongOthers, 1798969451591, 0},
		{"a copy of the master's card follows a master with outdated data", disksAmongOthers, 7005392, 0},
		{"a person starts the units before the takeover has installed the copy", wordOfTheArbiter, 7010805, 0},
		{"the fence switches off a voter without which the next arbiter has no majority", handicapped("firewall"), 7012269, 0},
		{"two arbiters propose one term, and neither learns the outcome", histories, 1798977887704, 0},
		{"an unreachable master boots with a state from before its confirmers", handicapsAmongOthers, 1798979105327, 0},
		{"the founder's disk hangs for a moment as it grants the first term", disksAmongOthers, 1799033975538, 0},
	} {
		cfg := c.family.config(c.seed)
		cfg.TTL = c.ttl
		cfg.Punctual = false // That would be another story.
		if _, err := c.family.run(cfg); err != nil {
			t.Errorf("%s: %s", c.what, c.family.report(cfg))
		}
	}
}
