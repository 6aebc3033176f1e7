package cli

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

// completionTimeout is how long the shell waits for the names of hosts.
const completionTimeout = time.Second

type completer = func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective)

// registerCompletions sets up shell completion for the arguments and flags of cmd and its subcommands. The
// placeholders in the help decide what is offered: `node` and NODE are hosts of the cluster, `file` and FILE are files.
func (a *App) registerCompletions(cmd *cobra.Command) {
	for _, c := range cmd.Commands() {
		a.registerCompletions(c)
	}
	switch {
	case cmd.HasSubCommands(), cmd.ValidArgsFunction != nil, strings.Contains(cmd.Use, "FILE"): // Keep the completion as it is.
	case strings.Contains(cmd.Use, "NODE"):
		cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return a.completeHostNames(cmd, args, typed)
		}
	default:
		cmd.ValidArgsFunction = cobra.NoFileCompletions
	}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if values := a.flagCompleter(f); values != nil {
			_ = cmd.RegisterFlagCompletionFunc(f.Name, values) // It fails for a flag that already has a function.
		}
	})
}

// flagCompleter returns the function that completes the values of a flag, or nil if the shell completes file names.
func (a *App) flagCompleter(f *pflag.Flag) completer {
	oneOf := func(values ...string) completer {
		return cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)
	}
	switch placeholder, _ := pflag.UnquoteUsage(f); {
	case f.Name == "output" && strings.Contains(f.Usage, string(formatHAProxy)):
		return oneOf(append(slices.Clone(formats), string(formatHAProxy))...)
	case f.Name == "output" && f.Value.Type() == "format":
		return oneOf(formats...)
	case f.Name == "role":
		return oneOf(string(api.Viewer), string(api.Operator), string(api.Admin))
	case slices.Contains([]string{"node", "NODE", "host", "names"}, placeholder):
		return a.completeHostNames
	case slices.Contains([]string{"file", "path", "folder", "directory"}, placeholder):
		return nil
	}
	return cobra.NoFileCompletions
}

// completeHostNames returns the members whose names complete what was typed, also in a comma-separated list. It
// returns none if the agent does not answer at once: nobody wants an error in the middle of a command line.
func (a *App) completeHostNames(cmd *cobra.Command, _ []string, typed string) (names []string, _ cobra.ShellCompDirective) {
	const directive = cobra.ShellCompDirectiveNoFileComp
	ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
	defer cancel()
	list, err := a.Client().Members(ctx)
	if err != nil {
		return nil, directive
	}
	prefix := typed[:strings.LastIndex(typed, ",")+1]
	onlyStandbys := cmd.Flags().Lookup("to") != nil // --to names the next master.
	for _, member := range list.Members {
		if strings.HasPrefix(prefix+member.Node, typed) && (!onlyStandbys || member.Role == api.RoleStandby) {
			description := sanitize.Printable(string(member.Role) + ", " + member.Status)
			names = append(names, cobra.CompletionWithDesc(prefix+sanitize.Printable(member.Node), description))
		}
	}
	return names, directive
}
