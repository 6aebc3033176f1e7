package status

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
)

// TestAdviceWhileAHostIsOff: only the key of the backups can be saved without that host.
func TestAdviceWhileAHostIsOff(t *testing.T) {
	for code, want := range map[api.Code]string{
		api.CodeBackupFailed: "bring n1 back",
		api.CodeBackupKey:    "if the backups are encrypted, type `sudo relevo backup key` on a candidate now",
	} {
		in := observations{members: []gossip.Member{{Node: "n1"}}, remembered: map[string]hostProblems{"n1": {Problems: []api.Problem{{Code: code}}}}}
		if got := in.rememberedProblems(); len(got) != 1 || !strings.HasPrefix(got[0].Do, want) {
			t.Errorf("%s: %+v, want the advice %q", code, got, want)
		}
	}
}
