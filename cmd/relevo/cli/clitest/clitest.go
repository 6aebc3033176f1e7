// Package clitest runs the commands of add-ons in tests.
package clitest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// With returns add-ons that consist of these commands.
func With(commands ...func(*cli.App) *cobra.Command) cli.Addons {
	return cli.Addons{Commands: func(a *cli.App) []cli.Group {
		var g cli.Group
		for _, command := range commands {
			g.Commands = append(g.Commands, command(a))
		}
		return []cli.Group{g}
	}}
}

// Run runs one command line with the given add-ons and environment, and returns its exit code and output.
func Run(t *testing.T, addons cli.Addons, env map[string]string, args ...string) (code int, stdout, stderr string) {
	var out, errs strings.Builder
	a := &cli.App{Addons: addons, Stdout: &out, Stderr: &errs, Now: time.Now}
	a.Env = func(name string) string { return env[name] }
	code = cli.Run(t.Context(), args, a)
	return code, out.String(), errs.String()
}

// Echo is a fake agent that answers only requests, not queries.
type Echo struct{ api.Source }

// Do answers with the fields of the request that a real agent logs.
func (Echo) Do(_ context.Context, o api.Order) (api.Done, error) {
	return api.Done{Text: fmt.Sprintf("%s to=%s why=%s force=%v by=%s", o.Verb, o.To, o.Why, o.Force, o.By)}, nil
}
