package api

import (
	"strings"
	"testing"
)

func TestDepartureAdvisesLostOnlyIfThatHelps(t *testing.T) {
	for remedies, advised := range map[Remedies]bool{"": true, "switch-on declare-lost": true, "switch-on": false, NoRemedyNeeded: false} {
		app := App{Name: "notes", State: AppWaiting, Board: "n1", CopyBoard: "n2", Why: "the master's words", Remedies: remedies}
		for _, node := range []string{"n1", "n2"} {
			got := app.warnWithout(node)
			if strings.Contains(got, "relevo lost") != advised || strings.Contains(got, app.Why) == advised {
				t.Errorf("without %s, with the remedies %q: %s", node, remedies, got)
			}
		}
	}
}
