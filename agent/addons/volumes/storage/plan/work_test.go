package plan

import (
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestRestoreThatMovesCountsOnce(t *testing.T) {
	first := Work{Verb: api.VerbAppMove, Steps: []string{Stop, Switch, RecallData}, Done: 2, Recalls: make([]Recall, 1), Onward: Place{Host: "n1"}}
	second := Work{Verb: api.VerbAppMove, Steps: idleMoveSteps(), Continues: len(first.Steps)}
	for done, got := range map[int]api.AppWork{2: first.Progress(), 3: second.Progress()} {
		if got.Verb != api.VerbAppRestore || got.Done != done || got.Steps != 9 {
			t.Errorf("after %d steps: %+v", done, got)
		}
	}
}
