package lease

import (
	"testing"
	"time"
)

// The simulator replays a schedule only if the same events give the same actions.
func TestPendingRenewalsAreRefusedInOrder(t *testing.T) {
	const count = 20
	a := NewArbiter("n2", Timings{6 * time.Second}, Policy{})
	a.Step(1, Fact{Term: 1, Holder: "n1", Voters: 3})
	a.Step(1, Led{})
	for id := range uint64(count) {
		a.Step(1, Renewal{ID: id, From: "n1", Term: 1})
	}
	out := a.Step(1, Lost{})
	if len(out) != count {
		t.Fatalf("got %v", out)
	}
	for id, action := range out {
		if action.(Refuse).ID != uint64(id) {
			t.Fatalf("got %v", out)
		}
	}
}
