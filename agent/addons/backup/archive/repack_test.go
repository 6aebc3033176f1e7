package archive

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestRepairAfterTar packs a backup again as people do, and types the command of the error.
func TestRepairAfterTar(t *testing.T) {
	original, _ := sealed(t)
	for _, pack := range []string{"tar -czf again.tar.gz b", "cd b && tar -czf ../again.tar.gz $(LC_ALL=C ls)", "tar -czf again.tar.gz --sort=name -C b ."} {
		dir := t.TempDir()
		run := func(script, result string) error {
			cmd := exec.Command("sh", "-ec", script)
			cmd.Dir = dir
			out, err := cmd.CombinedOutput()
			file, readErr := os.ReadFile(filepath.Join(dir, result))
			if err = errors.Join(err, readErr); err != nil {
				t.Fatalf("%s: %v: %s", script, err, out)
			}
			return open(t, file)
		}
		if err := os.WriteFile(filepath.Join(dir, "first.tar.gz"), original, 0o600); err != nil {
			t.Fatal(err)
		}
		err := run("mkdir b; tar -xzf first.tar.gz -C b; "+pack, "again.tar.gz")
		if !errors.Is(err, ErrForeign) || !strings.Contains(err.Error(), "packed again") {
			t.Fatalf("%s: %v", pack, err)
		}
		if err := run("cd b; "+strings.Split(err.Error(), "`")[1], "repaired.tar.gz"); err != nil {
			t.Errorf("%s, repaired: %v", pack, err)
		}
	}
}
