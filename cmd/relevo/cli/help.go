package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// everyday has the commands of set-up and daily life, which are all that `relevo --help` lists.
var everyday = []struct{ title, names string }{
	{"Set up:", "init join token deploy app"},
	{"Look:", "status workloads members health history doctor web notify"},
	{"Maintain:", "update reboot poweroff backup restore"},
	{"When a host is gone:", "lost remove recover"},
}

// allCommands is the topic of `relevo help` that lists every command.
const allCommands = "all"

func init() {
	cobra.EnableCommandSorting = false // what people need most comes first
}

// WithoutSwitchValues removes from a help the values that package pflag shows for each switch. A template of cobra could
// do that too, but would keep the linker from dropping unused methods, which costs megabytes.
func WithoutSwitchValues(help string) string {
	const values = "[=true|false]"
	return strings.ReplaceAll(help, values, strings.Repeat(" ", len(values)))
}

// addHelp adds cobra's commands help and completion to root, and shortens root's own help.
func addHelp(root *cobra.Command) {
	root.SetHelpCommandGroupID("tool")
	root.SetCompletionCommandGroupID("tool")
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	if completion, _, err := root.Find([]string{"completion"}); err == nil {
		completion.Short = "Print the completions for bash, zsh or fish, which the package installs"
		completion.Long = completion.Short + "."
	}

	writeHelp := root.HelpFunc()
	showFullHelp := func(cmd *cobra.Command, args []string) {
		out := cmd.OutOrStdout()
		var text strings.Builder
		cmd.SetOut(&text)
		writeHelp(cmd, args)
		cmd.SetOut(out)
		fmt.Fprint(out, WithoutSwitchValues(text.String()))
	}
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if cmd == root {
			showEverydayHelp(root)
		} else {
			showFullHelp(cmd, args)
		}
	})
	help, _, _ := root.Find([]string{"help"}) // It was added above.
	showTopic := help.Run
	help.Short = "Explain a command; `relevo help all` lists every one"
	help.Args = checkHelpTopic
	help.Run = func(cmd *cobra.Command, args []string) {
		if slices.Equal(args, []string{allCommands}) {
			showFullHelp(root, nil)
		} else {
			showTopic(cmd, args)
		}
	}
}

func showEverydayHelp(root *cobra.Command) {
	out := root.OutOrStdout()
	fmt.Fprint(out, "relevo keeps a small Kubernetes cluster running when its master fails.\n\n"+
		"Create a cluster with `sudo relevo init`. `relevo status` shows problems and their fixes.\n")
	for _, group := range everyday {
		fmt.Fprintf(out, "\n%s\n", group.title)
		for name := range strings.FieldsSeq(group.names) {
			if cmd, _, _ := root.Find([]string{name}); cmd != root { // A build may lack an add-on.
				fmt.Fprintf(out, "  %-11s %s\n", name, cmd.Short)
			}
		}
	}
	fmt.Fprint(out, "\n`relevo help COMMAND` explains one, and `relevo help all` lists every command.\n")
}

// checkHelpTopic refuses arguments of `relevo help` that name an unknown command.
func checkHelpTopic(help *cobra.Command, args []string) error {
	if slices.Equal(args, []string{allCommands}) {
		return nil
	}
	cmd, rest, err := help.Root().Find(args)
	if err != nil || !cmd.HasSubCommands() {
		return err
	}
	return UnknownCommand(cmd, rest)
}
