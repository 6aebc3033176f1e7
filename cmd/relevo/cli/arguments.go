package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// addArgumentCheck wraps cmd.Args with clearer errors about a wrong number of arguments. It takes the expected
// arguments from cmd.Use: NODE is required, [NODE] is optional, and LINE... may be several words.
func addArgumentCheck(cmd *cobra.Command) {
	original := cmd.Args
	if original == nil || cmd.HasSubCommands() || cmd.Name() == "help" { // any number is right, or the word is meant as a command
		return
	}
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		wanted := strings.Fields(cmd.Use)[1:]
		switch {
		case len(args) > len(wanted) && len(wanted) == 0:
			return fmt.Errorf("`%s` takes no argument: leave %q out", cmd.CommandPath(), args[0])
		case len(args) > len(wanted) && !strings.HasSuffix(cmd.Use, "..."):
			return fmt.Errorf("`%s` takes only %s: leave %q out", cmd.CommandPath(), strings.Join(wanted, " "), args[len(wanted)])
		case len(args) < len(wanted) && !strings.HasPrefix(wanted[len(args)], "["):
			if wanted[len(args)] == "NODE" {
				return errors.New("the name of a host is missing: `relevo members` lists them")
			}
			return fmt.Errorf("`%s` needs %s: write it at the end", cmd.CommandPath(), strings.TrimSuffix(wanted[len(args)], "..."))
		}
		return original(cmd, args)
	}
}

// addArgumentForFlag gives cmd an optional argument that sets the named flag, so that `relevo switchover pi2` means
// `relevo switchover --to pi2`.
func addArgumentForFlag(cmd *cobra.Command, flag, placeholder string) {
	cmd.Use += " [" + placeholder + "]"
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		f := cmd.Flags().Lookup(flag)
		if given := f.Value.String(); f.Changed && given != args[0] {
			return fmt.Errorf("%s and --%s %s contradict each other: give one name", args[0], flag, given)
		}
		return cmd.Flags().Set(flag, args[0])
	}
}
