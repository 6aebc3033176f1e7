package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// lastWrite is a register that each write replaces, and whose old value it returns. A write that is lost shows as a
// later one that returns an older value. There is no allowance for that.
var lastWrite = porcupine.Model{
	Init: func() any { return 0 },
	Step: func(state, input, _ any) (bool, any) { return state == input.(Write).Before, input.(Write).ID },
}

// noLoss checks the writes of a history. One without an answer may or may not have happened; it has if a
// later one says so.
func noLoss(r Result) error {
	var h []porcupine.Operation
	seen := map[int]bool{}
	for _, w := range slices.Backward(r.Writes) {
		if w.Done != Never || seen[w.ID] {
			seen[w.Before] = true
			h = append(h, porcupine.Operation{Input: w, Call: w.Call, Return: w.Done})
		}
	}
	if res := porcupine.CheckOperationsTimeout(lastWrite, h, 20*time.Second); res != porcupine.Ok {
		return fmt.Errorf("the history of %d writes is %v", len(h), res)
	}
	return nil
}

// oneFault lets one host fail, or cuts it off, when writes are protected.
func oneFault(seed uint64) Config {
	return Config{Seed: seed, Length: 40 * time.Second, Calm: 30 * time.Second, Faults: 1, Writes: true,
		Only: []string{"power cut", "isolated", "one way", "agent killed", "agent stopped", "host frozen", "agent cannot exit", "disk stalls"}}
}

// TestNoWriteIsLost holds the promise of the synchronous copy, as clients see it.
func TestNoWriteIsLost(t *testing.T) {
	lossless := 0
	for seed := *first; seed < *first+uint64(*schedules/10); seed++ {
		r := Run(oneFault(seed))
		if err := noLoss(r); err != nil || r.Violation != "" {
			_, story := replayed(oneFault(seed))
			t.Fatalf("seed %d: %v %s\n%s", seed, err, r.Violation, story)
		}
		lossless += r.Lossless
	}
	if t.Logf("%d failovers without loss", lossless); lossless < *schedules/100 {
		t.Error("too few: nothing was tested")
	}
}

// TestWordOfTheArbiter lets any faults happen together. Then writes may be lost, but not where the arbiter has said
// that none is. In the end the master must answer, and mostly have a confirmer.
func TestWordOfTheArbiter(t *testing.T) {
	lossless, protected, n := 0, 0, *schedules/5
	for seed := *first; seed < *first+uint64(n); seed++ {
		cfg := config(seed)
		cfg.Writes = true
		r := Run(cfg)
		if r.Violation == "" && r.Silent {
			r.Violation = "the master answers no more"
		}
		if r.Violation != "" {
			_, story := replayed(cfg)
			t.Fatalf("seed %d: %s\n%s", seed, r.Violation, story)
		}
		if lossless += r.Lossless; r.Protected {
			protected++
		}
	}
	if t.Logf("%d terms began without loss; %d of %d schedules ended protected", lossless, protected, n); lossless < n/4 || protected < n*3/4 {
		t.Error("too few: nothing was tested")
	}
}
