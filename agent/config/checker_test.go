package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestConfigFileChecked corrects a mistake in the configuration file while the agent runs.
func TestConfigFileChecked(t *testing.T) {
	path := filepath.Join(t.TempDir(), "relevo.yaml")
	f := Checker{Path: path}
	for i, c := range []struct{ text, wrong string }{{"cluster: home\nnode: n1\n", ""}, {"cluster: home\nvotr: true\n", "votr"}, {"cluster: home\nnode: n1\n", ""}} {
		if err := os.WriteFile(path, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		at := time.Unix(int64(i+1), 0)
		if err := os.Chtimes(path, at, at); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if err := f.Check(); (err != nil) != (c.wrong != "") || err != nil && !strings.Contains(err.Error(), c.wrong) {
				t.Errorf("%q: %v", c.text, err)
			}
		}
	}
	if err := new(Checker).Check(); err != nil {
		t.Errorf("without a file: %v", err)
	}
}
