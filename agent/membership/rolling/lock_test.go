package rolling

import (
	"testing"
	"time"
)

// TestDesk checks that one agent is away at a time, and that one which never comes back does not
// keep the others waiting.
func TestDesk(t *testing.T) {
	var d restartLock
	take := func(at time.Duration, node, want string) {
		t.Helper()
		if got := d.take(at, node); got != want {
			t.Errorf("%s at %v: %q has the turn, want %q", node, at, got, want)
		}
	}
	take(0, "pi1", "")
	take(time.Second, "pi2", "pi1")
	take(2*time.Second, "pi1", "") // its answer was lost
	d.returned("pi3")
	take(3*time.Second, "pi2", "pi1")
	d.returned("pi1")
	take(4*time.Second, "pi2", "")
	take(4*time.Second+absence, "pi3", "")
}

func TestTooFew(t *testing.T) {
	for _, tt := range []struct {
		voters int
		away   []string
		want   string
	}{
		{1, nil, ""},
		{2, nil, ""}, // while a third is added
		{3, nil, ""},
		{3, []string{"pi2"}, "pi2 must be back first"},
		{5, []string{"pi2"}, ""},
		{5, []string{"pi3", "pi2"}, "pi2 and pi3 must be back first"},
	} {
		if got := tooFew(tt.voters, tt.away); got != tt.want {
			t.Errorf("%d voters without %v: %q, want %q", tt.voters, tt.away, got, tt.want)
		}
	}
}
