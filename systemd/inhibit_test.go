package systemd

import (
	"slices"
	"testing"
)

// TestBlockers checks that a program counts which blocks a shutdown together with other things,
// as `systemd-inhibit` does by default.
func TestBlockers(t *testing.T) {
	got := describeBlockers([]inhibitor{
		{What: "shutdown", Who: "apt", Why: "installs", Mode: "block"},
		{What: "shutdown:sleep:idle", Who: "backup", Why: "copies", Mode: "block"},
		{What: "shutdown:sleep", Who: "relevo", Why: "hands over", Mode: "delay"},
		{What: "sleep:idle", Who: "film", Why: "plays", Mode: "block"},
	})
	if want := []string{"apt: installs", "backup: copies"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}
