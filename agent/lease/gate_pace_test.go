package lease

import (
	"slices"
	"testing"
	"time"
)

// pacedGate plays a master with the standbys n2 and n3, whose voters commit each set at once.
type pacedGate struct {
	*Gate
	now      Time
	revision int64
	sets     int
	passedAt Time
}

var n3 = Confirmer{Node: "n3", Run: 1}

func newPacedGate() *pacedGate {
	g := &pacedGate{Gate: NewGate(false, 0), revision: 10}
	g.step(renewedAt(0), Offered{n2, 10}, Offered{n3, 10}, IsShut{1, 10})
	return g
}

func (g *pacedGate) step(events ...Event) {
	for _, ev := range events {
		for _, action := range g.Step(g.now, ev) {
			switch a := action.(type) {
			case AskConfirmers:
				g.sets++
				g.step(Recorded{1, a.Set.ID})
			case Pass:
				g.passedAt = g.now
			}
		}
	}
}

// writeFor makes a write each second, which n2 confirms at once and n3 after lag. It returns how long the last one took.
func (g *pacedGate) writeFor(period, lag Time) (took Time) {
	for end := g.now + period; g.now < end; {
		begin := g.now
		g.revision++
		g.step(renewedAt(g.now), Held{uint32(g.revision), g.revision, 0}, Offered{n2, g.revision})
		g.now += lag
		g.step(Offered{n3, g.revision})
		took = g.passedAt - begin
		g.now = begin + time.Second
	}
	return took
}

func TestSlowStandbyGivesWay(t *testing.T) {
	const slow, quick = 400 * time.Millisecond, time.Millisecond
	g := newPacedGate()
	expect := func(when string, took, want Time, confirmers ...string) {
		t.Helper()
		if got := g.Confirmers(); took != want || !slices.Equal(got, confirmers) {
			t.Errorf("%s a write takes %v, and %v confirm it; want %v and %v", when, took, got, want, confirmers)
		}
	}
	expect("in a short hiccup", g.writeFor(5*time.Second, slow), slow, "n2", "n3")
	expect("after it", g.writeFor(time.Second, quick), quick, "n2", "n3")
	expect("beside a standby that stays slow", g.writeFor(15*time.Second, slow), 0, "n2")
	if got := g.SlowStandbys(); !slices.Equal(got, []string{"n3"}) {
		t.Errorf("the slow standbys are %v", got)
	}
	sets := g.sets
	g.writeFor(time.Hour, slow)
	if g.sets != sets {
		t.Errorf("the voters stored %d sets in an hour without a change", g.sets-sets)
	}
	expect("when it is quick again", g.writeFor(15*time.Second, quick), quick, "n2", "n3")

	g.writeFor(15*time.Second, slow)
	g.step(Withdrawn{n2})
	expect("when the quick one has gone", 0, 0, "n3")
}
