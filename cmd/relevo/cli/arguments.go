package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// checkArguments makes cmd say in its own words what is wrong with the number of its arguments. The
// words after the name in Use tell how many there are: NODE is needed, [NODE] is not, and
// LINE... may come in pieces.
func checkArguments(cmd *cobra.Command) {
	rest := cmd.Args
	if rest == nil || cmd.HasSubCommands() { // any number is right, or the word is meant as a command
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
		return rest(cmd, args)
	}
}

// argumentFor makes cmd take an argument that says the same as its flag.
func argumentFor(cmd *cobra.Command, flag, placeholder string) {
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
