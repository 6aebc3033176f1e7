package cli

import (
	"fmt"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestRestoreRefusal(t *testing.T) {
	failed := api.Rehearsal{Depth: "control plane", Error: "no sandbox"}
	for name, tc := range map[string]struct {
		found api.Examined
		force bool
		want  string
	}{
		"passed":        {api.Examined{Rehearsal: api.Rehearsal{OK: true}, Ticket: "a"}, false, "<nil>"},
		"failed":        {api.Examined{Rehearsal: failed}, false, "add --force"},
		"forced":        {api.Examined{Rehearsal: failed, Ticket: "a"}, true, "<nil>"},
		"older master":  {api.Examined{Rehearsal: failed, Node: "n1"}, true, "newer relevo on n1"},
		"unusable keys": {api.Examined{Rehearsal: api.Rehearsal{Error: "expired"}}, true, "or fix the cause"},
	} {
		if got := fmt.Sprint(restoreRefusal(tc.found, tc.force)); !strings.Contains(got, tc.want) {
			t.Errorf("%s: %s, want %q", name, got, tc.want)
		}
	}
}
