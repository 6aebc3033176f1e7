package sim

import (
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

var (
	familyFlag = flag.String("family", anyFaults.name, "the family of -seed or -replay")
	seedFlag   = flag.Uint64("seed", 0, "replay this one seed with its trace")
	replayFlag = flag.String("replay", "", "replay this schedule with its trace, as a failure has printed it")
	schedules  = flag.Int("schedules", 10_000, "how many schedules to play")
	first      = flag.Uint64("first", 1, "first seed")
	soak       = flag.Duration("soak", 0, "play every family for as long as this instead")
)

// TestMain collects garbage less often. A schedule keeps so little that the collector would run all
// the time, and take a third of it.
func TestMain(m *testing.M) {
	debug.SetGCPercent(2000)
	os.Exit(m.Run())
}

func config(seed uint64) Config {
	return Config{Seed: seed, Length: 2 * time.Minute, Faults: -1}
}

var anyFaults = family{name: "any faults", config: config}

func TestSchedules(t *testing.T) {
	switch {
	case *replayFlag != "":
		story, err := replay(*familyFlag, *replayFlag)
		t.Log(story)
		if err != nil {
			t.Error(err)
		}
	case *seedFlag != 0:
		replaySeed(t)
	case *soak > 0:
		playAllFamilies(t)
	default:
		playAnyFaults(t)
	}
}

func replaySeed(t *testing.T) {
	f, err := familyNamed(*familyFlag)
	if err != nil {
		t.Fatal(err)
	}
	cfg := f.config(*seedFlag)
	story, err := f.story(cfg)
	t.Log(story)
	if err != nil {
		t.Error(f.report(cfg))
	}
}

// playAllFamilies plays each seed in every family, until the time of -soak is over.
func playAllFamilies(t *testing.T) {
	end := time.Now().Add(*soak)
	var seeds atomic.Int64
	failing := func(seed uint64) int {
		return slices.IndexFunc(families, func(f family) bool {
			_, err := f.run(f.config(seed))
			return err != nil
		})
	}
	failed := search(*first, func(uint64) bool { return time.Now().Before(end) }, func(seed uint64) bool {
		seeds.Add(1)
		return failing(seed) >= 0
	})
	t.Logf("%d seeds from %d on, each in %d families", seeds.Load(), *first, len(families))
	if failed != 0 {
		f := families[failing(failed)]
		t.Error(f.report(f.config(failed)))
	}
}

func playAnyFaults(t *testing.T) {
	var total Result
	anyFaults.play(t, *schedules, func(_ Config, r Result) {
		total.Failovers += r.Failovers
		total.Steps += r.Steps
		total.Fenced += r.Fenced
		total.Pledged += r.Pledged
		total.Resumed += r.Resumed
		total.Exposure = max(total.Exposure, r.Exposure)
	})
	t.Logf("%d schedules from seed %d, %d failovers, %d hosts fenced, %d decisions, longest exposure of a thawed host %v",
		*schedules, *first, total.Failovers, total.Fenced, total.Steps, total.Exposure)
	if total.Failovers == 0 || total.Fenced == 0 || total.Pledged == 0 || total.Resumed == 0 {
		t.Errorf("a failover, a fence, pledges or a resumed control plane were in no schedule: %+v", total)
	}
}

// healthyMaster has the faults that leave the master alive, and let no other host get a majority without it.
var healthyMaster = []family{harmless("no arbiter"), harmless("switch off"), harmless("agent restarted")}

// harmless plays that fault alone. Renewals that are stuck for seconds would be a second one, and may rightly end the term.
func harmless(fault string) family {
	return family{
		name:  fault,
		exact: true,
		config: func(seed uint64) Config {
			return Config{Seed: seed, Length: 50 * time.Second, Calm: 40 * time.Second, Faults: 1, Only: []string{fault}, Punctual: true}
		},
		promise: func(cfg Config, r Result) error {
			if disturbed(cfg, r) {
				return fmt.Errorf("%d stops and %d failovers", r.Stops, r.Failovers)
			}
			return nil
		},
	}
}

// disturbed reports whether n1 was stopped or replaced, although the kernel fence covers it and the voters behave as
// real ones do.
func disturbed(cfg Config, r Result) bool {
	return cfg.Seed%5 != 0 && !cfg.pledgesEagerly() && r.Stops+r.Failovers > 0
}

// TestHealthyMasterStays: such a fault stops nothing. As the control, it does stop a master that has
// neither pledges nor the wait in silence.
func TestHealthyMasterStays(t *testing.T) {
	for _, f := range healthyMaster {
		f.play(t, 400, nil)
		control := f.withoutLeaseExtensions()
		stopsMaster := func(seed uint64) bool {
			cfg := control.config(seed)
			return disturbed(cfg, Run(cfg))
		}
		if search(*first, func(seed uint64) bool { return seed < *first+400 }, stopsMaster) == 0 {
			t.Errorf("control: %s has stopped no master without pledges and the wait in silence", f.name)
		}
	}
}

// withoutLeaseExtensions returns the family with neither pledges nor the wait in silence.
func (f family) withoutLeaseExtensions() family {
	config := f.config
	f.config = func(seed uint64) Config {
		cfg := config(seed)
		cfg.NoPledges = true
		cfg.NoSilentWait = true
		return cfg
	}
	return f
}

func pledgesAndRestarts(c *Config) {
	c.Hosts = 3
	c.Only = []string{"pledger restarts", "switchover", "late release"}
}

// rareFaults has those that only the controls would meet often.
var rareFaults = family{name: "rare faults", config: func(seed uint64) Config {
	cfg := config(seed)
	pledgesAndRestarts(&cfg)
	return cfg
}}

func TestRareFaults(t *testing.T) { rareFaults.play(t, *schedules/10, nil) }

// messageLoss alone does not change the master.
var messageLoss = family{
	name:  "message loss",
	exact: true,
	config: func(seed uint64) Config {
		return Config{Seed: seed, Length: 10 * time.Minute, Loss: 0.05}
	},
	promise: func(_ Config, r Result) error {
		if r.Failovers > 0 {
			return fmt.Errorf("%d failovers", r.Failovers)
		}
		return nil
	},
}

// TestNoFalseFailover plays 24 hours.
func TestNoFalseFailover(t *testing.T) { messageLoss.play(t, 144, nil) }

func TestSameSeedSameStory(t *testing.T) {
	story := func() string {
		var b strings.Builder
		cfg := config(42)
		cfg.Trace = func(s string) { b.WriteString(s + "\n") }
		Run(cfg)
		return b.String()
	}
	if a, b := story(), story(); a != b || len(a) < 500 {
		t.Errorf("one seed told two stories (%d and %d bytes)", len(a), len(b))
	}
}
