package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	testName = regexp.MustCompile(`\b(?:Test|Fuzz)[A-Z]\w+`)
	function = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz)\w+)`)
	codePath = regexp.MustCompile("`((?:agent|avahi|cmd|health|packaging|systemd|test)/[^` ]*)`")
)

// TestNamedCode checks that the tests, files and directories exist that the developers' pages name.
func TestNamedCode(t *testing.T) {
	var tests []string
	for _, path := range trackedFiles(t, "*_test.go") {
		text, err := os.ReadFile(filepath.Join(root, path))
		if err != nil {
			continue // removed, and not yet committed
		}
		for _, m := range function.FindAllStringSubmatch(string(text), -1) {
			tests = append(tests, m[1])
		}
	}
	for _, p := range readManual(t) {
		if !strings.HasPrefix(p.path, "docs/dev/") {
			continue
		}
		for _, name := range testName.FindAllString(p.prose, -1) {
			// Like RUN=, a name may be the beginning of several tests.
			if !slices.ContainsFunc(tests, func(test string) bool { return strings.HasPrefix(test, name) }) {
				t.Errorf("%s: no test is called %s", p.path, name)
			}
		}
		for _, m := range codePath.FindAllStringSubmatch(p.prose, -1) {
			if found, err := filepath.Glob(filepath.Join(root, m[1])); err != nil || len(found) == 0 {
				t.Errorf("%s: there is no %s", p.path, m[1])
			}
		}
	}
}
