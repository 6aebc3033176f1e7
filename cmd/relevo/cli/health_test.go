package cli

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health"
)

// TestHealthOfLostBoard checks that a board that is off counts as a problem, although nothing was wrong with
// it before. One that is slow to answer does not.
func TestHealthOfLostBoard(t *testing.T) {
	for status, want := range map[string]int{"failed": ExitDegraded, "alive": ExitOK} {
		socket := serve(t, &fake{health: api.Health{Nodes: []api.NodeHealth{{Node: "pi1", Report: &health.Report{}, Status: "alive"}, {Node: "pi2", Status: status, Why: "no answer"}}}})
		code, out, _ := relevo(t, nil, "--socket", socket, "health")
		if code != want || strings.Contains(out, "`sudo relevo remove pi2`") != (want != ExitOK) {
			t.Errorf("%s: exit code %d\n%s", status, code, out)
		}
		if code, _, _ := relevo(t, nil, "--socket", socket, "health", "pi1"); code != ExitOK {
			t.Errorf("%s: the health of pi1 ends with %d", status, code)
		}
	}
}
