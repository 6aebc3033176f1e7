//go:build e2e && bench

package e2e

import (
	"cmp"
	"os"
	"strconv"
	"testing"
	"time"
)

// pair measures two hosts with a tiebreaker, and then two with a voter: at rest, and in $REPEATS power cuts.
func (b *bench) pair(p func(string, ...any)) {
	cuts, err := strconv.Atoi(cmp.Or(os.Getenv("REPEATS"), "5"))
	ok(b.t, err)
	p("| hosts | first API write, s | acknowledged writes lost | switches/s at rest: master | standby | all hosts |\n|---|---|---|---|---|---|")
	for _, name := range []string{"two and a tiebreaker", "two and a voter"} {
		isPair := name == "two and a tiebreaker"
		b.t.Run(name, func(t *testing.T) {
			steady := steadyRelevo
			if isPair {
				steady = masterBackOnN1
			}
			r := newRace(t, rival{raceRelevo(options{ttl: leaseTTL, pair: isPair}), steady})
			time.Sleep(settle) // not a synchronisation, like the next
			before := r.c.usages("relevo")
			time.Sleep(time.Minute)
			switches, sum := map[string]float64{}, 0.0
			for key, after := range r.c.usages("relevo") {
				switches[key] = after.since(before[key]).switches / 60
				sum += switches[key]
			}
			var f figures
			for i := range cuts {
				r.cutPower(i, &f)
			}
			p("| %s | %s | %d of %d | %.0f | %.0f | %.0f |", name, f.write.cell(1), f.lost, f.acked, switches["n1relevo"], switches["n2relevo"], sum)
		})
	}
}
