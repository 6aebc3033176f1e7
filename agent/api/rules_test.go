package api

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestRules checks that the table has every verb, once.
func TestRules(t *testing.T) {
	seen := map[string]bool{}
	for _, r := range Rules {
		if seen[r.Action] {
			t.Errorf("%s is in the table twice", r.Action)
		}
		seen[r.Action] = true
		if strings.HasSuffix(r.Action, " --force") && r.Role != Admin {
			t.Errorf("%s is not an admin's", r.Action)
		}
	}
	var src []byte
	files, _ := filepath.Glob("*.go")
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		src = append(src, text...)
	}
	verbs := regexp.MustCompile(`Verb\w+ +Verb = "([a-z-]+)"`).FindAllStringSubmatch(string(src), -1)
	if len(verbs) < 7 {
		t.Fatalf("only %d verbs were found", len(verbs))
	}
	for _, v := range verbs {
		if !seen[v[1]] {
			t.Errorf("the verb %s is in no row of the table", v[1])
		}
	}
}

// TestForcedVerbs: --force keeps the dry run and the scope of its verb, unless it has a row of its own.
func TestForcedVerbs(t *testing.T) {
	for _, verb := range AppVerbs {
		o := Order{Verb: verb, To: "git", Force: true, DryRun: true}
		if dry, err := o.IsDryRun(); !dry || slices.Contains(o.Nodes(), o.To) || LowestRole(o.Action()) != Admin {
			t.Errorf("%s: dry run %v (%v), nodes %q", o.Action(), dry, err, o.Nodes())
		}
	}
	if _, err := (Order{Verb: VerbStepDown, Force: true, DryRun: true}).IsDryRun(); err == nil {
		t.Error("step-down --force accepts a dry run that it would not honour")
	}
}
