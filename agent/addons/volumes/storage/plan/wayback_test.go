package plan

import (
	"testing"

	"relevo.dev/relevo/agent/api"
)

// The copy on n3 may have writes of n2, which can no longer be asked.
func TestSecondLossEndsTheWayBackToTheFirstHost(t *testing.T) {
	r := Record{Primary: Place{Host: "n3"}, ReturnTo: Place{Host: "n1"}, ReturnAside: "aside-1"}
	r.Work = &Work{Verb: api.VerbLost, From: Place{Host: "n2"}}
	r.noteWayBack()
	if r.ReturnTo.Host != "n2" || r.ReturnAside != "" {
		t.Errorf("it would return to %s/%s", r.ReturnTo.Host, r.ReturnAside)
	}
}
