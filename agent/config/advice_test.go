package config

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestAdviceAllowsForDropIns finds texts that send a person to relevo.yaml for a key that a drop-in may override.
func TestAdviceAllowsForDropIns(t *testing.T) {
	advice := regexp.MustCompile(`(?m)^[^/\n]*"[^"\n]* (in|into|of|to|its|del|su|seu|a) (/etc/relevo/)?relevo\.yaml.*`)
	visit := func(path string, _ fs.DirEntry, err error) error {
		hasTexts := strings.HasSuffix(path, ".json") || (strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go"))
		if err != nil || !hasTexts || path == "../../agent/config/parse.go" {
			return err
		}
		text, err := os.ReadFile(path)
		for _, line := range advice.FindAll(text, -1) {
			if !strings.Contains(string(line), "// ") {
				t.Errorf("%s: use api.InConfig in %s", path, line)
			}
		}
		return err
	}
	for _, dir := range []string{"../../agent", "../../cmd"} {
		if err := filepath.WalkDir(dir, visit); err != nil {
			t.Fatal(err)
		}
	}
}
