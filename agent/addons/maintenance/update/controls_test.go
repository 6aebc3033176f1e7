//go:build mutants

package update

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/failover/pods"
)

func TestNegativeControls(t *testing.T) {
	pods.SwitchOff("data")
	defer pods.SwitchOff("")
	s := scene{controlled: replicaJSON(hashLabel, "pi2", withClaim, isReady)}
	if got := s.play(t, api.NodeRequest{Replace: api.ReplaceStart}); !strings.Contains(got, "release") {
		t.Errorf("without the protection a pod with data is still not doubled: %s", got)
	}
}
