package cli

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// visit calls f for each command that people see.
func visit(cmd *cobra.Command, f func(*cobra.Command)) {
	f(cmd)
	for _, c := range cmd.Commands() {
		if c.IsAvailableCommand() && c.Name() != "completion" {
			visit(c, f)
		}
	}
}

func commandTree() *cobra.Command {
	return newRootCommand(&app{env: func(string) string { return "" }})
}

// TestExamplesAreThere checks that each command that people type has one to three examples. Package
// test/docs parses them.
func TestExamplesAreThere(t *testing.T) {
	left := examples()
	visit(commandTree(), func(c *cobra.Command) {
		delete(left, c.CommandPath())
		lines := 0
		if c.Example != "" {
			lines = 1 + strings.Count(c.Example, "\n")
		}
		top := c
		for top.HasParent() && top.Parent().HasParent() {
			top = top.Parent()
		}
		if needed := !c.HasSubCommands() && top.GroupID != "systemd" && c.Name() != "help"; lines > 3 || needed && lines == 0 {
			t.Errorf("%s has %d examples", c.CommandPath(), lines)
		}
	})
	for path := range left {
		t.Errorf("there are examples for %s, which does not exist", path)
	}
}

// TestHabits checks that no command of relevo is suggested as another one, and that each suggestion
// exists.
func TestHabits(t *testing.T) {
	root := commandTree()
	for typed, same := range habits() {
		if c, _, _ := root.Find([]string{typed}); c != root {
			t.Errorf("%s is a command", typed)
		}
		words := strings.Fields(strings.TrimPrefix(same, "sudo "))
		if words[0] != "relevo" {
			continue
		}
		if c, _, err := root.Find(words[1:]); err != nil || c == root {
			t.Errorf("%s: %s does not exist: %v", typed, same, err)
		}
	}
}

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
		if code != exitOK || strings.Join(got, " ") != want {
			t.Errorf("%q: exit code %d, %q, want %q", line, code, got, want)
		}
	}
	// Without an agent there is nothing to complete, and no message in the middle of the line.
	env["RELEVO_SOCKET"] += "-none"
	if code, out, _ := relevo(t, env, cobra.ShellCompRequestCmd, "remove", ""); code != exitOK || !strings.HasPrefix(out, ":4\n") {
		t.Errorf("without an agent: exit code %d, %q", code, out)
	}
}

func TestManual(t *testing.T) {
	_, page, _ := relevo(t, nil, "man")
	visit(commandTree(), func(c *cobra.Command) {
		if !c.HasParent() {
			return
		}
		name, _, _ := strings.Cut(strings.TrimPrefix(c.CommandPath(), "relevo "), " [")
		if !strings.Contains(page, ".TP\n\\fB"+roff(name)+"\\fP") {
			t.Errorf("the manual page does not have %s", c.CommandPath())
		}
	})
	if strings.Contains(page, "`") {
		t.Error("a backquote was not translated")
	}
	if other := regexp.MustCompile(`.*\b[a-z][1-9]\b.*`).FindAllString(page, -1); other != nil {
		t.Errorf("the manual calls the hosts pi1, pi2 and pi3, and this page has %q", other)
	}
	groff, err := exec.LookPath("groff")
	if err != nil {
		t.Skip("SKIPPED: groff is not installed")
	}
	cmd := exec.Command(groff, "-man", "-ww", "-z", "-K", "utf8", "-T", "utf8")
	cmd.Stdin = strings.NewReader(page)
	if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
		t.Errorf("groff: %v\n%s", err, out)
	}
}

// TestEveryCommandTakesYes also fails for a command whose own --yes lacks the -y.
func TestEveryCommandTakesYes(t *testing.T) {
	for _, flag := range []string{"--yes", "-y"} {
		visit(commandTree(), func(c *cobra.Command) {
			err := c.ParseFlags([]string{flag})
			if yes, _ := c.Flags().GetBool("yes"); err != nil || !yes {
				t.Errorf("%s does not take %s: %v", c.CommandPath(), flag, err)
			}
		})
	}
}
