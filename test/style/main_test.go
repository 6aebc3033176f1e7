package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// folderWith returns a folder with one file in a subfolder. The statement is on line 3.
func folderWith(t *testing.T, name, statement string) string {
	t.Helper()
	folder := t.TempDir()
	if err := os.Mkdir(filepath.Join(folder, "sub"), 0o700); err != nil {
		t.Fatal(err)
	}
	source := "package p\nfunc f() {\n" + statement + "\n}\n"
	if err := os.WriteFile(filepath.Join(folder, "sub", name), []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	return folder
}

func TestRefused(t *testing.T) {
	for statement, want := range map[string]string{
		"a, b = 1, 2":               parallelAssignment,
		"a, b := f(), g()":          parallelAssignment,
		"a, b = b, a+b":             parallelAssignment,
		"var a, b = 1, 2":           parallelAssignment,
		"if a, b := 1, 2; a < b {}": parallelAssignment,
		"x = a || b && c":           mixedOperators,
		"x = a && b || c":           mixedOperators,
		"x = a && (b || c && d)":    mixedOperators,
	} {
		findings, err := checkFolder(folderWith(t, "p.go", statement))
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
	} {
		if findings, err := checkFolder(folderWith(t, "p.go", statement)); err != nil || len(findings) > 0 {
			t.Errorf("%s: got %q, %v", statement, findings, err)
		}
	}
}

func TestSkipsTestsAndMissingFolders(t *testing.T) {
	for _, folder := range []string{folderWith(t, "p_test.go", "a, b = 1, 2"), filepath.Join(t.TempDir(), "missing")} {
		if findings, err := checkFolder(folder); err != nil || len(findings) > 0 {
			t.Errorf("%s: got %q, %v", folder, findings, err)
		}
	}
}

func TestSyntaxError(t *testing.T) {
	if _, err := checkFolder(folderWith(t, "p.go", "a, = ")); err == nil {
		t.Error("a file that cannot be parsed passes")
	}
}
