package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

// TestForeignExitCode checks that the exit code of systemctl does not become ours.
func TestForeignExitCode(t *testing.T) {
	other := exec.CommandContext(t.Context(), "sh", "-c", "exit 3").Run()
	if code := exitCode(fmt.Errorf("start the agent: %w", other)); other == nil || code != ExitError {
		t.Errorf("%v: exit code %d", other, code)
	}
	if code := exitCode(fmt.Errorf("x: %w", permanentError{other})); code != ExitData {
		t.Errorf("exit code %d", code)
	}
}

// TestNotRunning checks that a new host does not get the advice to start an agent that cannot
// start.
func TestNotRunning(t *testing.T) {
	dir := t.TempDir()
	there := filepath.Join(dir, "relevo.yaml")
	if err := os.WriteFile(there, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{there: "the agent is not running", filepath.Join(dir, "none"): "this host is not in a cluster yet", filepath.Join(there, "x"): "the agent is not running; if this host is not in a cluster yet"} {
		if err := explainNotRunning(api.ErrNotRunning, path); !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "relevo join") != (path != there) {
			t.Errorf("%s: %v", path, err)
		}
	}
}
