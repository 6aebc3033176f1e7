package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// dirWith returns a pattern for one file in a subdirectory. The statement is on line 3.
func dirWith(t *testing.T, name, statement string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "sub"), 0o700); err != nil {
		t.Fatal(err)
	}
	source := "package p\nfunc f() {\n" + statement + "\n}\n"
	if err := os.WriteFile(filepath.Join(dir, "sub", name), []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir + "/..."
}

func TestRefused(t *testing.T) {
	for statement, want := range map[string]string{
		"a, b = 1, 2":                         parallelAssignment,
		"a, b := f(), g()":                    parallelAssignment,
		"a, b = b, a+b":                       parallelAssignment,
		"var a, b = 1, 2":                     parallelAssignment,
		"if a, b := 1, 2; a < b {}":           parallelAssignment,
		"x = a || b && c":                     mixedOperators,
		"x = a && b || c":                     mixedOperators,
		"x = a && (b || c && d)":              mixedOperators,
		"x = T{a: 1, b: 2, c: 3, d: 4, e: 5}": crowdedLiteral,
		"if a.b = f(); a.c {}":                unrelatedCondition,
	} {
		findings, err := checkDirectory(dirWith(t, "p.go", statement))
		if err != nil || len(findings) != 1 || !strings.Contains(findings[0], "p.go:3:") || !strings.HasSuffix(findings[0], want) {
			t.Errorf("%s: got %q, %v; want %q on line 3", statement, findings, err, want)
		}
	}
}

func TestAccepted(t *testing.T) {
	for _, statement := range []string{
		"s[i], s[j] = s[j], s[i]",
		"a, err := f()",
		"a, ok := m[k]",
		"var a, b int",
		"x = a || (b && c)",
		"x = (a || b) && c",
		"x = T{a: 1, b: 2, c: 3, d: 4,\ne: 5}",
		"x = []int{1, 2, 3, 4, 5}",
		"if a.b, err = f(); err != nil {}",
		"if a.b = f(); a.b.c() {}",
	} {
		if findings, err := checkDirectory(dirWith(t, "p.go", statement)); err != nil || len(findings) > 0 {
			t.Errorf("%s: got %q, %v", statement, findings, err)
		}
	}
}

func TestSkipsTestsSubdirectoriesAndMissingDirectories(t *testing.T) {
	for _, dir := range []string{
		dirWith(t, "p_test.go", "a, b = 1, 2"),
		strings.TrimSuffix(dirWith(t, "p.go", "a, b = 1, 2"), "/..."),
		filepath.Join(t.TempDir(), "missing"),
	} {
		if findings, err := checkDirectory(dir); err != nil || len(findings) > 0 {
			t.Errorf("%s: got %q, %v", dir, findings, err)
		}
	}
}

func TestSyntaxError(t *testing.T) {
	if _, err := checkDirectory(dirWith(t, "p.go", "a, = ")); err == nil {
		t.Error("a file that cannot be parsed passes")
	}
}
