package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func fileWith(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	check(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func TestPasses(t *testing.T) {
	tests := tableOf(t, "# comment\nA ci+1 2 web\n\nB 1 2 web\nC ci 2 web\n")
	dir := filepath.Join(t.TempDir(), "passes")
	for _, step := range []struct {
		tree, events string
		partial      bool
		outdated     string
	}{
		{"1", "pass TestA/x, pass TestA, skip TestB, pass", false, "1: B?"},
		{"1", "pass TestB", false, ""},
		{"2", "pass TestA, pass TestB", true, "1: A B"},
		{"2", "skip TestA/x, pass TestA, pass TestB", false, "1: A"},
		{"2", "fail TestB, fail", true, "1: A B?"},
		{"", "fail TestA", false, ""},
		{"1", "pass TestB", false, ""},
		{"1", "run TestA", false, "1: A?"},
	} {
		p := passes{dir, step.tree}
		check(t, p.save(fileWith(t, events(step.events)), step.partial))
		var out strings.Builder
		p.listOutdated(&out, tests)
		if _, got, _ := strings.Cut(out.String(), "\n"); strings.TrimSpace(got) != step.outdated {
			t.Errorf("%+v: got %q", step, got)
		}
	}
}
