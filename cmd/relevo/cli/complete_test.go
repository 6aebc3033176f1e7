package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestCompletion(t *testing.T) {
	env := map[string]string{"RELEVO_SOCKET": serve(t, &fake{})}
	for line, want := range map[string]string{
		"remove ":                 "n1 n2 n4 shed",
		"remove n":                "n1 n2 n4",
		"remove n2 ":              "",
		"switchover ":             "n2", // the only standby
		"switchover --to ":        "n2",
		"services --node s":       "shed",
		"recover --lost n1,n":     "n1,n1 n1,n2 n1,n4",
		"token create ":           "", // the name of a new host
		"token create --replace ": "n1 n2 n4 shed",
		"status -o ":              "table json yaml",
		"access create --role ":   "viewer operator admin",
		"swi":                     "switchover",
		"pause ":                  "",
	} {
		words := strings.Split(line, " ")
		code, out, _ := relevo(t, env, append([]string{cobra.ShellCompNoDescRequestCmd}, words...)...)
		got := strings.Fields(out)
		if i := slices.IndexFunc(got, func(s string) bool { return strings.HasPrefix(s, ":") }); i >= 0 {
			got = got[:i]
		}
		if code != ExitOK || strings.Join(got, " ") != want {
			t.Errorf("%q: exit code %d, %q, want %q", line, code, got, want)
		}
	}
	// Without an agent there is nothing to complete, and no message in the middle of the line.
	env["RELEVO_SOCKET"] += "-none"
	if code, out, _ := relevo(t, env, cobra.ShellCompRequestCmd, "remove", ""); code != ExitOK || !strings.HasPrefix(out, ":4\n") {
		t.Errorf("without an agent: exit code %d, %q", code, out)
	}
}
