package sim

import (
	"errors"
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

// singleFault holds the promise of the synchronous copy, as clients see it.
var singleFault = family{name: "one fault", exact: true, config: oneFault, promise: func(_ Config, r Result) error { return noLoss(r) }}

// besideLaggingStandby does the same where the choice of the successor matters. It needs real voters. Others can give
// the master its lease back while the fence device is at work: it then empties its set, and loses power as a second fault.
var besideLaggingStandby = family{name: "one fault beside a lagging standby", exact: true, promise: singleFault.promise, config: func(seed uint64) Config {
	cfg := oneFault(seed)
	cfg.Lagging = true
	cfg.RealVoters = true
	return cfg
}}

func TestNoWriteIsLost(t *testing.T) {
	lossless := 0
	for _, f := range []family{singleFault, besideLaggingStandby} {
		f.play(t, *schedules/20, func(_ Config, r Result) { lossless += r.Lossless })
	}
	t.Logf("%d failovers without loss", lossless)
	if lossless < *schedules/100 {
		t.Error("too few: nothing was tested")
	}
}

// wordOfTheArbiter lets any faults happen together. Then writes may be lost, but not where the arbiter has said
// that none is. In the end the master must answer.
var wordOfTheArbiter = family{
	name: "word of the arbiter",
	config: func(seed uint64) Config {
		cfg := config(seed)
		cfg.Writes = true
		return cfg
	},
	promise: func(_ Config, r Result) error {
		if r.Silent {
			return errors.New("the master answers no more")
		}
		return nil
	},
}

// TestWordOfTheArbiter also expects that the master mostly has a confirmer in the end.
func TestWordOfTheArbiter(t *testing.T) {
	var lossless, protected int
	n := *schedules / 5
	wordOfTheArbiter.play(t, n, func(_ Config, r Result) {
		lossless += r.Lossless
		if r.Protected {
			protected++
		}
	})
	t.Logf("%d terms began without loss; %d of %d schedules ended protected", lossless, protected, n)
	if lossless < n/4 || protected < n*3/4 {
		t.Error("too few: nothing was tested")
	}
}

// powerCuts holds the promise for lasting writes: hosts lose power or the network in any number, beside busy cards.
// It allows the one exception of the rules: the API does not wait long for voters that cannot record a slow storer.
var powerCuts = family{
	name:  "power cuts",
	exact: true,
	config: func(seed uint64) Config {
		return Config{Seed: seed, Length: 3 * time.Minute, Calm: 30 * time.Second, Faults: 2 + int(seed%14), Writes: true, Cards: true,
			Hosts: 3 + int(seed%2), Only: []string{"power cut", "blackout", "late boot", "card busy", "isolated", "agent killed", "switchover"}}
	},
	promise: func(_ Config, r Result) error {
		if len(r.Lost) > 0 && !r.Misled {
			return fmt.Errorf("the lasting writes %v were acknowledged and are lost", r.Lost)
		}
		return nil
	},
}

func TestNoLastingWriteIsLost(t *testing.T) {
	var failovers, misled, lost int
	n := *schedules / 20
	powerCuts.play(t, n, func(_ Config, r Result) {
		failovers += r.Failovers
		if r.Misled {
			misled++
			lost += min(1, len(r.Lost))
		}
	})
	t.Logf("%d failovers in %d schedules; in %d the voters had an outdated storer, and %d of these lost writes", failovers, n, misled, lost)
	if failovers < n/2 || misled > n/20 {
		t.Error("nothing was tested")
	}
}

// besideSlowStandby repeats a family with two standbys, of which one is slow.
func besideSlowStandby(f family) family {
	config := f.config
	f.name += " beside a slow standby"
	f.config = func(seed uint64) Config {
		cfg := config(seed)
		cfg.SlowStandby = true
		cfg.Hosts = 4 + int(seed%2)
		return cfg
	}
	return f
}

func TestSlowStandbyGivesWay(t *testing.T) {
	n := *schedules / 80
	for _, f := range []family{besideSlowStandby(singleFault), besideSlowStandby(powerCuts)} {
		var gaveWay, failovers int
		f.play(t, n, func(_ Config, r Result) {
			failovers += r.Failovers
			if r.GaveWay {
				gaveWay++
			}
		})
		t.Logf("%s: it gave way in %d of %d schedules, with %d failovers", f.name, gaveWay, n, failovers)
		if gaveWay < n/2 || failovers < n/10 {
			t.Error("too few: nothing was tested")
		}
	}
}

// unfitStandbys holds the promise that the cluster waits only for data that exists: while a quorum runs, and a fit host is
// known to have every lasting write, the API returns, with those writes. The simulator checks the first half itself.
var unfitStandbys = family{
	name:  "unfit standbys",
	exact: true,
	config: func(seed uint64) Config {
		return Config{Seed: seed, Length: 2 * time.Minute, Calm: 30 * time.Second, Faults: 2 + int(seed%7), Writes: true, Cards: true, Unfit: true,
			Hosts: 3 + int(seed%2), Only: []string{"standby unfit", "death after a blackout", "power cut", "blackout", "card busy", "agent killed"}}
	},
	promise: func(cfg Config, r Result) error {
		return errors.Join(powerCuts.promise(cfg, r), wordOfTheArbiter.promise(cfg, r))
	},
}

func TestAPIReturnsBesideUnfitStandbys(t *testing.T) {
	owed := 0
	n := *schedules / 10
	unfitStandbys.play(t, n, func(_ Config, r Result) {
		if r.MasterOwed {
			owed++
		}
	})
	t.Logf("in %d of %d schedules a fit host was known to have the lasting writes", owed, n)
	if owed < n/2 {
		t.Error("too few: nothing was tested")
	}
}

// oldImage boots the master from an old image, long before its standbys.
var oldImage = family{name: "old image", exact: true, promise: powerCuts.promise, config: func(seed uint64) Config {
	return Config{Seed: seed, Length: 5 * time.Minute, Calm: 30 * time.Second, Faults: 1, Writes: true, Cards: true, Unfit: true, Hosts: 3, Only: []string{"old image"}}
}}

func TestOldImageLosesNoWrite(t *testing.T) { oldImage.play(t, *schedules/100, nil) }
