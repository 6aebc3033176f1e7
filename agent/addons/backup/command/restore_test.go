package command

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
	"relevo.dev/relevo/cmd/relevo/cli/clitest"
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
		"unusable keys": {api.Examined{Rehearsal: api.Rehearsal{Error: "expired"}}, true, "or fix the cause"},
	} {
		if got := fmt.Sprint(restoreRefusal(tc.found, tc.force)); !strings.Contains(got, tc.want) {
			t.Errorf("%s: %s, want %q", name, got, tc.want)
		}
	}
}

func TestInitRestore(t *testing.T) {
	dir := t.TempDir()
	for args, want := range map[string]string{
		"--force": "--force applies only to --restore",
		"--restore backup.tar.gz --key AGE-SECRET-KEY-1": "give --key the name of a file",
	} {
		line := append([]string{"init", "--config", filepath.Join(dir, "relevo.yaml")}, strings.Fields(args)...)
		code, _, stderr := clitest.Run(t, cli.Addons{Init: ExtendInit}, nil, line...)
		if code != cli.ExitError || !strings.Contains(stderr, want) {
			t.Errorf("relevo init %s: %d, %q, want %q", args, code, stderr, want)
		}
	}
}
