package agent

import (
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// floors orders the rooms of the agent. A room imports only what stands on a lower floor; rooms on one
// floor do not know each other, and get what they need as functions. All other packages are leaves.
var floors = map[string]int{
	"orders":     4,
	"status":     3,
	"mastership": 2, "switchover": 2, "readiness": 2, "membership": 2, "trust": 2, "services": 2, "events": 2, "turns": 2, "domains": 2,
	"cluster": 1, "host": 1,
}

// TestLayout holds the rules of the house; see docs/dev/architecture.md.
func TestLayout(t *testing.T) {
	const module = "relevo.dev/relevo/"
	folders := []string{"../avahi", "../health", "../lan", "../systemd"}
	if err := filepath.WalkDir(".", func(path string, d os.DirEntry, err error) error {
		if err == nil && d.IsDir() && path != "." && d.Name() != "testdata" {
			folders = append(folders, path)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	for _, folder := range folders {
		for _, imported := range imports(t, folder) {
			name, ours := strings.CutPrefix(imported, module)
			if !ours || strings.HasPrefix(name, "test/") {
				continue
			}
			from, to := floors[folder], floors[strings.TrimPrefix(name, "agent/")]
			switch {
			case strings.HasPrefix(folder, "../") && strings.HasPrefix(name, "agent"):
				t.Errorf("%s imports %s: avahi, health, lan and systemd know nothing of the agent", folder[3:], name)
			case folder == "lease":
				t.Errorf("lease imports %s: decisions depend on nothing of ours", name)
			case name == "agent":
				t.Errorf("%s imports agent: only agent joins the rooms", folder)
			case to > 0 && from == 0:
				t.Errorf("%s imports %s: a leaf imports no room", folder, name)
			case to > 0 && from == to:
				t.Errorf("%s imports %s: rooms on one floor do not know each other; take a function in Config", folder, name)
			case to > from:
				t.Errorf("%s imports %s: imports point down", folder, name)
			}
		}
	}
}

// imports lists what the program's own files in a folder import, tests left out.
func imports(t *testing.T, folder string) (out []string) {
	files, err := filepath.Glob(filepath.Join(folder, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}
		for _, i := range f.Imports {
			path, _ := strconv.Unquote(i.Path.Value)
			out = append(out, path)
		}
	}
	return out
}
