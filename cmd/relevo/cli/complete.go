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

// completeLimit is how long the shell waits for the names of hosts.
const completeLimit = time.Second

type completer = func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective)

// complete makes the shell complete the arguments and flags of cmd and of the commands below it. The
// words in the help tell what they take: `node` and NODE are hosts of the cluster, `file` and FILE
// are files.
func (a *App) complete(cmd *cobra.Command) {
	for _, c := range cmd.Commands() {
		a.complete(c)
	}
	switch {
	case cmd.HasSubCommands(), cmd.ValidArgsFunction != nil, strings.Contains(cmd.Use, "FILE"):
	case strings.Contains(cmd.Use, "NODE"):
		cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return a.hosts(cmd, args, typed)
		}
	default:
		cmd.ValidArgsFunction = cobra.NoFileCompletions
	}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		var values completer
		switch word, _ := pflag.UnquoteUsage(f); {
		case f.Name == "output" && strings.Contains(f.Usage, string(formatHAProxy)):
			values = cobra.FixedCompletions(append(slices.Clone(formats), string(formatHAProxy)), cobra.ShellCompDirectiveNoFileComp)
		case f.Name == "output" && f.Value.Type() == "format":
			values = cobra.FixedCompletions(formats, cobra.ShellCompDirectiveNoFileComp)
		case f.Name == "role":
			values = cobra.FixedCompletions([]string{string(api.Viewer), string(api.Operator), string(api.Admin)}, cobra.ShellCompDirectiveNoFileComp)
		case slices.Contains([]string{"node", "NODE", "host", "names"}, word):
			values = a.hosts
		case slices.Contains([]string{"file", "path", "folder", "directory"}, word):
			return
		default:
			values = cobra.NoFileCompletions
		}
		_ = cmd.RegisterFlagCompletionFunc(f.Name, values) // it fails for a flag that has a function already
	})
}

// hosts returns the members that begin with what was typed, also after a comma. It asks the agent,
// and returns none if that does not answer at once: nobody wants an error in the middle of a line.
func (a *App) hosts(cmd *cobra.Command, _ []string, typed string) (names []string, _ cobra.ShellCompDirective) {
	const directive = cobra.ShellCompDirectiveNoFileComp
	c, err := a.Client()
	if err != nil {
		return nil, directive
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(cmd.Context(), completeLimit)
	defer cancel()
	m, err := c.Members(ctx)
	if err != nil {
		return nil, directive
	}
	before := typed[:strings.LastIndex(typed, ",")+1]
	takesOver := cmd.Flags().Lookup("to") != nil
	for _, n := range m.Members {
		if strings.HasPrefix(before+n.Node, typed) && (!takesOver || n.Role == api.RoleStandby) {
			names = append(names, cobra.CompletionWithDesc(before+sanitize.Printable(n.Node), sanitize.Printable(string(n.Role)+", "+n.Status)))
		}
	}
	return names, directive
}
