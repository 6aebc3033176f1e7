package main

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/cmd/relevo/cli"
	"relevo.dev/relevo/cmd/relevo/cli/clitest"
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
	return cli.NewRootCommand(&cli.App{Addons: included, Env: func(string) string { return "" }})
}

// TestExamplesAreThere checks that each command that people type has one to three examples. Package
// test/docs parses them.
func TestExamplesAreThere(t *testing.T) {
	left := cli.AllExamples(included)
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
	for typed, same := range cli.Habits() {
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

// TestHelp checks that the help fits on a screen, and that `help all` has each command. No switch shows its values.
func TestHelp(t *testing.T) {
	_, short, _ := clitest.Run(t, included, nil, "--help")
	if strings.Count(short, "\n") > 40 || !strings.Contains(short, "\n  init ") || !strings.Contains(short, "\n  status ") {
		t.Errorf("the help has over 40 lines, or lacks the first steps:\n%s", short)
	}
	_, all, _ := clitest.Run(t, included, nil, "help", "all")
	for _, c := range commandTree().Commands() {
		if c.IsAvailableCommand() && !strings.Contains(all, "\n  "+c.Name()+" ") {
			t.Errorf("`relevo help all` lacks %s", c.Name())
		}
	}
	if _, join, _ := clitest.Run(t, included, nil, "join", "--help"); !strings.Contains(join, "--yes ") || strings.Contains(join+all, "[=true") {
		t.Errorf("a switch is missing, or shows its values:\n%s", join)
	}
}

func TestManual(t *testing.T) {
	_, page, _ := clitest.Run(t, included, nil, "man")
	visit(commandTree(), func(c *cobra.Command) {
		if !c.HasParent() {
			return
		}
		name, _, _ := strings.Cut(strings.TrimPrefix(c.CommandPath(), "relevo "), " [")
		if !strings.Contains(page, ".TP\n\\fB"+strings.ReplaceAll(name, "-", `\-`)+"\\fP") {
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
