package sim

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// family is one kind of schedule, with what it promises for every seed.
type family struct {
	name   string
	config func(seed uint64) Config
	// promise checks what the simulator's own invariants do not; nil = nothing.
	promise func(Config, Result) error
	// exact means that the promise holds only for the faults and times of config, so a schedule is not shrunk.
	exact bool
}

// families lists all that the soak plays and that a replay can name.
var families = slices.Concat(
	[]family{anyFaults, rareFaults, messageLoss, histories, singleFault, besideLaggingStandby, wordOfTheArbiter},
	[]family{besideSlowStandby(singleFault), besideSlowStandby(powerCuts)},
	[]family{powerCuts, unfitStandbys, oldImage, disksAmongOthers, handicapsAmongOthers},
	healthyMaster, lastingDiskFaults, lastingHandicaps)

func familyNamed(name string) (family, error) {
	var names []string
	for _, f := range families {
		if f.name == name {
			return f, nil
		}
		names = append(names, f.name)
	}
	return family{}, fmt.Errorf("there is no family %q: choose among %q", name, names)
}

// run plays one schedule, and returns why it fails.
func (f family) run(cfg Config) (Result, error) {
	r := Run(cfg)
	switch {
	case r.Violation != "":
		return r, errors.New(r.Violation)
	case f.promise != nil:
		return r, f.promise(cfg, r)
	}
	return r, nil
}

// story plays a schedule, and returns it in words: its faults, the command that replays it, and its trace.
func (f family) story(cfg Config) (string, error) {
	var b strings.Builder
	cfg.Trace = func(s string) { b.WriteString(s + "\n") }
	r, err := f.run(cfg)
	return fmt.Sprintf("%d faults:\n  %s\nreplay: go test ./agent/lease/sim -run Schedules -v -family '%s' -replay '%v'\n%s",
		len(r.Faults), strings.Join(r.Faults, "\n  "), f.name, cfg, b.String()), err
}

// shrink returns a smaller schedule that fails in the same way. A broken promise must not become a cluster that merely
// waits.
func (f family) shrink(cfg Config) Config {
	if f.exact {
		return cfg
	}
	if r := Run(cfg); r.Violation != "" {
		return Shrink(cfg, SameFailure(r))
	}
	return Shrink(cfg, func(c Config) bool {
		r, err := f.run(c)
		return err != nil && r.Violation == ""
	})
}

// report describes a failing schedule, shrunk.
func (f family) report(cfg Config) string {
	story, err := f.story(f.shrink(cfg))
	return fmt.Sprintf("%s, seed %d: %v\n%s", f.name, cfg.Seed, err, story)
}

// replay plays the schedule that [family.story] has printed.
func replay(name, line string) (story string, err error) {
	f, err := familyNamed(name)
	if err != nil {
		return "", err
	}
	cfg, err := Parse(line)
	if err != nil {
		return "", err
	}
	return f.story(cfg)
}

// search tries the seeds from first on, on all processors, while more allows it. It returns the lowest one that fails, or 0.
func search(first uint64, more func(seed uint64) bool, fails func(seed uint64) bool) (failed uint64) {
	var next atomic.Uint64
	var found atomic.Bool
	var mu sync.Mutex
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for !found.Load() {
				seed := first + next.Add(1) - 1
				if !more(seed) {
					return
				}
				if fails(seed) {
					mu.Lock()
					if !found.Swap(true) || seed < failed {
						failed = seed
					}
					mu.Unlock()
				}
			}
		})
	}
	wg.Wait()
	return failed
}

// play holds count schedules from -first on to the promise, and shows each to see, one at a time. see may be nil.
func (f family) play(t *testing.T, count int, see func(Config, Result)) {
	t.Helper()
	var mu sync.Mutex
	failed := search(*first, func(seed uint64) bool { return seed < *first+uint64(count) }, func(seed uint64) bool {
		cfg := f.config(seed)
		r, err := f.run(cfg)
		if see != nil {
			mu.Lock()
			defer mu.Unlock()
			see(cfg, r)
		}
		return err != nil
	})
	if failed != 0 {
		t.Fatal(f.report(f.config(failed)))
	}
}
