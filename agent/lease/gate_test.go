package lease

import (
	"slices"
	"testing"
	"time"
)

var n2 = Confirmer{Node: "n2", Run: 1}

// holdingGate returns a gate that holds revision 11 for its confirmer n2 since the time 0, when its lease was renewed.
func holdingGate() *Gate {
	g := NewGate(false, 0)
	for _, ev := range []Event{renewedAt(0), Offered{n2, 10}, IsShut{1, 10}, Recorded{1, 1}, Held{1, 11, 0}} {
		g.Step(0, ev)
	}
	return g
}

func renewedAt(now Time) Duty {
	return Duty{Term: 1, Until: now + 6*time.Second, FreshUntil: now + 3*time.Second, Runs: true, Leased: true, Serves: true, Recorded: true, Wanted: true}
}

func has[A Action](actions []Action) bool {
	return slices.ContainsFunc(actions, func(a Action) bool { _, is := a.(A); return is })
}

// TestGateAfterPartition: when the network returns late in the lease, held writes must not leave unconfirmed.
func TestGateAfterPartition(t *testing.T) {
	for _, standbyReturns := range []bool{true, false} {
		g := holdingGate()
		if !has[Late](g.Step(time.Second, Tick{})) {
			t.Fatal("the standby is not late")
		}
		const now = 3900 * time.Millisecond
		if out := g.Step(now, Recorded{1, 2}); len(out) > 0 {
			t.Errorf("with overdue renewals it does %#v", out)
		}
		if standbyReturns && !has[Pass](g.Step(now, Offered{n2, 11})) {
			t.Error("a confirmed write does not pass")
		}
		if out := g.Step(now, renewedAt(now)); has[Pass](out) == standbyReturns {
			t.Errorf("the standby returns: %v; after a renewal it does %#v", standbyReturns, out)
		}
	}
}

// TestGateAfterStall: a master that stood still gives its standby one more period, and no second one.
func TestGateAfterStall(t *testing.T) {
	g := holdingGate()
	if has[Late](g.Step(2*time.Second, Tick{})) {
		t.Error("the standby is blamed for the master's stall")
	}
	if !has[Late](g.Step(4*time.Second, Tick{})) {
		t.Error("a silent standby is never late")
	}
}
