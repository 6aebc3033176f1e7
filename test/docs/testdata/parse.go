// This file is compiled into package main by TestCommands alone: only there is the
// tree of commands. It parses command lines, carries none of them out,
// and lists the examples and the help.

package main

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"relevo.dev/relevo/cmd/relevo/cli"
)

func init() {
	cobra.EnableCommandSorting = true // the reference is alphabetical
	var lines []struct {
		Args []string
		Part bool // the arguments may be missing
	}
	if err := json.NewDecoder(os.Stdin).Decode(&lines); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	root := cli.NewRootCommand(&cli.App{Addons: included, Env: func(string) string { return "" }})
	answer := struct {
		Wrong    []string
		Examples map[string]string // by command
		Help     []help
	}{make([]string, len(lines)), map[string]string{}, listHelp(root)}
	for i, l := range lines {
		if err := parse(l.Args, l.Part); err != nil {
			answer.Wrong[i] = err.Error()
		}
	}
	listExamples(root, answer.Examples)
	json.NewEncoder(os.Stdout).Encode(answer)
	os.Exit(0)
}

type help struct{ Path, Usage, Short, Long, Flags, Example string }

func listHelp(cmd *cobra.Command) []help {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.AddFlagSet(cmd.LocalFlags())
	cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) {
		if cmd.Root().PersistentFlags().Lookup(f.Name) == nil {
			flags.AddFlag(f)
		}
	})
	all := []help{{cmd.CommandPath(), cmd.UseLine(), cmd.Short, cmd.Long, cli.WithoutSwitchValues(flags.FlagUsages()), cmd.Example}}
	for _, c := range cmd.Commands() {
		if c.IsAvailableCommand() && cmd.Name() != "completion" { // the command for each shell says the same
			all = append(all, listHelp(c)...)
		}
	}
	return all
}

func listExamples(cmd *cobra.Command, out map[string]string) {
	if cmd.HasExample() {
		out[cmd.CommandPath()] = cmd.Example
	}
	for _, c := range cmd.Commands() {
		listExamples(c, out)
	}
}

// parse does what cobra does before it runs a command.
func parse(args []string, part bool) error {
	cmd, rest, err := cli.NewRootCommand(&cli.App{Addons: included, Env: func(string) string { return "" }}).Find(args)
	if err != nil {
		return err
	}
	cmd.InitDefaultHelpFlag()
	if err := cmd.ParseFlags(rest); err != nil {
		return err
	}
	if help, _ := cmd.Flags().GetBool("help"); help || part && !cmd.HasSubCommands() {
		return nil
	}
	if err := cmd.ValidateArgs(cmd.Flags().Args()); err != nil {
		return err
	}
	if err := cmd.ValidateRequiredFlags(); err != nil {
		return err
	}
	return cmd.ValidateFlagGroups()
}
