package cli

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

// TestHistoryColumn checks that the names stand in one column, however long a term's number is.
func TestHistoryColumn(t *testing.T) {
	p := &page{now: now}
	showHistory(p, api.History{Changes: []api.Change{{Term: 1007, Holder: "pi3", Reason: "why", At: now}, {Term: 999, Holder: "pi2", At: now}}})
	for _, want := range []string{"term 1007 pi3 became", "\n          why\n", "\nterm 999  pi2 became"} {
		if !strings.Contains(p.b.String(), want) {
			t.Errorf("no %q in\n%s", want, p.b.String())
		}
	}
}
