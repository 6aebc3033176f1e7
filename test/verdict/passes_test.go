package main

import (
	"go/build"
	"os"
	"path/filepath"
	"regexp"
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

func TestEachTestHasAFeature(t *testing.T) {
	features, err := readFeatures("../../" + featuresFile)
	check(t, err)
	listed := map[string]bool{}
	for _, tests := range features {
		for _, test := range tests {
			listed[test] = true
		}
	}
	tagged := build.Default
	tagged.BuildTags = []string{"e2e"}
	e2e, err := tagged.ImportDir("../e2e", 0)
	check(t, err)
	function := regexp.MustCompile(`(?m)^func (Test\w+)\(\w+ \*testing\.T\)`)
	for _, file := range e2e.TestGoFiles {
		text, err := os.ReadFile(filepath.Join(e2e.Dir, file))
		check(t, err)
		for _, m := range function.FindAllStringSubmatch(string(text), -1) {
			if !listed[m[1]] {
				t.Errorf("%s has no feature: add it to %s", m[1], featuresFile)
			}
			delete(listed, m[1])
		}
	}
	for test := range listed {
		t.Errorf("there is no %s: remove it from %s", test, featuresFile)
	}
}

func TestBadFeatures(t *testing.T) {
	for _, line := range []string{"web", "web fast B", "web slow A"} {
		if _, err := readFeatures(fileWith(t, "dns ci A\n"+line)); err == nil || !strings.Contains(err.Error(), "file:2: ") {
			t.Errorf("%q: %v", line, err)
		}
	}
}

func TestPasses(t *testing.T) {
	features := fileWith(t, "# comment\nweb ci A\n\nweb slow B\n")
	dir := filepath.Join(t.TempDir(), "passes")
	for _, step := range []struct{ tree, events, partial, outdated string }{
		{"1", "pass TestA/x, pass TestA, skip TestB, pass", "", "web: B?"},
		{"1", "pass TestB", "", ""},
		{"2", "pass TestA, pass TestB", "^TestA$", "web: A"},
		{"2", "skip TestA/x, pass TestA", "", "web: A"},
		{"2", "fail TestB, fail", ".", "web: A B?"},
		{"", "fail TestA", "", ""},
		{"1", "pass TestB", "", ""},
		{"1", "run TestA", "", "web: A?"},
	} {
		p := passes{dir, step.tree}
		check(t, p.save(fileWith(t, events(step.events)), step.partial))
		var out strings.Builder
		check(t, p.listOutdated(&out, features))
		if _, got, _ := strings.Cut(out.String(), "\n"); strings.TrimSpace(got) != step.outdated {
			t.Errorf("%+v: got %q", step, got)
		}
	}
}
