package readiness

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/health"
)

// TestRemedy: each reason why a host is not ready has an action of its own.
func TestRemedy(t *testing.T) {
	unit := controlplane.Obstacle{Blocks: true, What: "the unit x is not-found", Do: "install it"}
	dying := health.Condition{Type: health.ReadOnlyRoot, Status: health.Yes, For: 1e6, Message: "read-only", Advice: "replace the card"}
	ready := replica.Position{Complete: true, Term: 3}
	for want, s := range map[string]situation{
		"replace the card":                   {conditions: []health.Condition{dying}},
		"install it":                         {blocker: DescribeObstacle(unit)},
		"it takes over":                      {phase: lease.Named},
		"a change of the master":             {phase: lease.Stopping},
		"the agent stops it":                 {running: true},
		"when it has rested":                 {promotionBlocker: "its promotion for term 3 failed 5s ago, and it rests for 25s more: no room"},
		"wait while the data is copied":      {replica: replica.Position{Err: "not connected to a master yet"}},
		"`identity:`":                        {replica: replica.Position{Reason: lease.ReasonIdentityOutside, Err: `identity entry "/x": it is not below the identity in this host's configuration: /y`}},
		"put these files back":               {replica: replica.Position{Reason: lease.ReasonIdentityMissing, Err: "the identity on the master is incomplete: /x is missing"}},
		"brought up to date":                 {replica: ready, served: 4},
		"whether its disk is full":           {replica: replica.Position{Complete: true, Unwritten: "rows from the master could not be written to the copy: no space left on device"}},
		"the replica starts again by itself": {replica: replica.Position{Complete: true, Stalled: "the stream has stalled: the master had revision 7 5s ago, the replica has 6"}},
	} {
		reason, why := s.notReady()
		if got, _ := Remedy(reason, why, []health.Condition{dying}, []controlplane.Obstacle{unit}); why == "" || !strings.Contains(got, want) {
			t.Errorf("%q: %q, want %q", why, got, want)
		}
	}
	if do, _ := Remedy("odd", "odd", nil, nil); do == "" {
		t.Error("an unknown reason has no action")
	}
}
