package cli

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// TestHistoryColumn checks that the names stand in one column, however long a term's number is.
func TestHistoryColumn(t *testing.T) {
	p := &Printer{Now: now}
	showHistory(p, api.History{Changes: []api.Change{{Term: 1007, Holder: "pi3", Reason: "why", At: now}, {Term: 999, Holder: "pi2", At: now}}})
	for _, want := range []string{"term 1007 pi3 became", "\n          why\n", "\nterm 999  pi2 became"} {
		if !strings.Contains(p.String(), want) {
			t.Errorf("no %q in\n%s", want, p.String())
		}
	}
}

func TestHistoryLosses(t *testing.T) {
	p := &Printer{Now: now}
	showHistory(p, api.History{Changes: []api.Change{{Term: 2, Holder: "pi2", At: now.Add(-time.Minute)}}, Losses: []api.HostLoss{
		{Node: "pi1", At: now, Replaced: 2, BackAt: now.Add(3 * time.Second), Kept: []api.KeptPod{{Pod: "a/db-0", Why: "belongs to a StatefulSet"}}},
		{Node: "pi4", At: now.Add(-time.Hour), Replaced: 1},
	}})
	rest := p.String()
	for _, want := range []string{"lost    pi1", "were back 3", "a/db-0 was not replaced: it belongs", "term 2  pi2", "lost    pi4", "not all their services"} {
		_, after, found := strings.Cut(rest, want)
		if !found {
			t.Fatalf("%q is missing or out of order in\n%s", want, p.String())
		}
		rest = after
	}
}

func TestHistoryGapsAndKinds(t *testing.T) {
	p := &Printer{Now: now}
	showGaps(p, []api.Gap{{Part: api.PartMoves, Why: "no master serves"}})
	showHistory(p, api.History{Changes: []api.Change{{Term: 1, Holder: "pi2"}}, Moves: []api.Move{
		{Name: "wiki", At: now, Verb: api.VerbAppRestore, Kind: api.MoveBackup, Copied: now},
		{Name: "shop", At: now, Verb: api.VerbLost, Kind: api.MoveLost},
	}})
	for _, want := range []string{"failovers of data are missing", "no master serves", "restore from a backup, with its data of", "declared off"} {
		if !strings.Contains(p.String(), want) {
			t.Errorf("no %q in\n%s", want, p.String())
		}
	}
}
