package command_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/addons"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// asProgram names an environment variable that makes the test binary run main.
const asProgram = "RELEVO_TEST_AS_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		os.Exit(cli.Main("dev", addons.All()))
	}
	os.Exit(m.Run())
}

// TestCalledAsAvahiPS starts the program through a link called avahi-ps, and under its own name.
func TestCalledAsAvahiPS(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	start := func(name string) (string, error) {
		link := filepath.Join(t.TempDir(), name)
		if err := os.Symlink(self, link); err != nil {
			t.Fatal(err)
		}
		cmd := exec.CommandContext(t.Context(), link, "info", "cloud")
		cmd.Env = append(os.Environ(), asProgram+"=1")
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if out, err := start("avahi-ps"); err != nil || strings.TrimSpace(out) == "" || strings.Contains(out, "unknown") {
		t.Errorf("%q, %v", out, err)
	}
	if out, err := start("relevo"); err == nil || !strings.Contains(out, "unknown command") {
		t.Errorf("under its own name: %q, %v", out, err)
	}
}
