package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Habits maps commands that people know from kubectl, systemctl and other programs to their equivalents here. An
// equivalent is only suggested, never run.
func Habits() map[string]string {
	return map[string]string{
		"nodes": "relevo members", "node": "relevo members", "hosts": "relevo members", "ls": "relevo members", "list": "relevo members",
		"get": "relevo members", "peers": "relevo members",
		"info": "relevo status", "cluster-info": "relevo status", "state": "relevo status", "ps": "relevo status", "show": "relevo status",
		"describe": "relevo health", "svc": "relevo services", "why": "relevo explain",
		"events": "relevo history", "audit": "relevo history --audit",
		"logs": "journalctl -u relevo", "log": "journalctl -u relevo", "journal": "journalctl -u relevo",
		"start": "sudo systemctl start relevo", "restart": "sudo systemctl restart relevo", "reload": "sudo systemctl reload relevo",
		"stop": "sudo systemctl stop relevo", "enable": "sudo systemctl enable relevo", "disable": "sudo systemctl disable relevo",
		"drain": "sudo relevo switchover", "move": "sudo relevo switchover",
		"handover": "sudo relevo switchover",
		"cordon":   "sudo relevo pause", "maintenance": "sudo relevo pause",
		"uncordon": "sudo relevo resume", "unpause": "sudo relevo resume", "continue": "sudo relevo resume",
		"add": "sudo relevo token create", "delete": "sudo relevo remove", "rm": "sudo relevo remove", "kick": "sudo relevo remove",
		"create": "sudo relevo init", "bootstrap": "sudo relevo init", "setup": "sudo relevo init",
		"check": "sudo relevo doctor", "diagnose": "sudo relevo doctor", "verify": "sudo relevo replica verify",
		"login": "sudo relevo access create", "edit": "sudo nano /etc/relevo/relevo.yaml", "uninstall": "sudo apt remove relevo",
	}
}

// UnknownCommand refuses the arguments of a command that only has subcommands.
func UnknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	msg := fmt.Sprintf("unknown command %q", args[0])
	if !cmd.HasParent() {
		if equivalent := Habits()[strings.ToLower(args[0])]; equivalent != "" {
			return fmt.Errorf("%s: did you mean `%s`?", msg, equivalent)
		}
	}
	var names []string
	for _, c := range cmd.Commands() {
		if c.IsAvailableCommand() {
			names = append(names, c.Name())
		}
	}
	return errors.New(msg + didYouMean(args[0], names))
}

// explainFlagError turns an error of the flag parser into a message that says what to type.
func explainFlagError(cmd *cobra.Command, err error) error {
	if cmd.HasSubCommands() {
		if wrong := UnknownCommand(cmd, cmd.Flags().Args()); wrong != nil { // the flag belongs to a command that was mistyped
			return wrong
		}
	}
	var unknown *pflag.NotExistError
	var invalid *pflag.InvalidValueError
	var missingValue *pflag.ValueRequiredError
	switch {
	case errors.As(err, &unknown) && unknown.GetSpecifiedShortnames() == "":
		return explainUnknownFlag(cmd, err, unknown.GetSpecifiedName())
	case errors.As(err, &invalid):
		f := invalid.GetFlag()
		advice := invalid.Unwrap().Error()
		switch f.Value.Type() {
		case "int", "uint64":
			advice = "write a number, such as 3"
		case "duration":
			if _, ours := f.Value.(*Days); !ours {
				advice = "write a number and its unit, such as 30s or 5m"
			}
		case "bool":
			advice = "write true or false, or nothing"
		}
		return fmt.Errorf("--%s %s: %s", f.Name, invalid.GetValue(), advice)
	case errors.As(err, &missingValue):
		value, _ := pflag.UnquoteUsage(missingValue.GetFlag())
		return fmt.Errorf("--%s needs a value: write the %s behind it", missingValue.GetFlag().Name, value)
	}
	return err
}

// explainUnknownFlag adds the flag that was probably meant to the error about an unknown one.
func explainUnknownFlag(cmd *cobra.Command, err error, name string) error {
	if (name == "node" || name == "to" || name == "host") && strings.Contains(cmd.Use, "NODE") {
		return fmt.Errorf("%w: give the name without a flag, as in `%s n2`", err, cmd.CommandPath())
	}
	var names []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, "--"+f.Name)
		}
	})
	return fmt.Errorf("%w%s", err, didYouMean("--"+name, names))
}

// didYouMean returns the suffix ": did you mean x or y?" with the names that resemble typed, or "" if none does. Names
// that start with typed are preferred.
func didYouMean(typed string, names []string) string {
	all := &cobra.Command{SuggestionsMinimumDistance: 2} // cobra compares names of commands only
	for _, n := range names {
		all.AddCommand(&cobra.Command{Use: n, Run: func(*cobra.Command, []string) {}})
	}
	similar := all.SuggestionsFor(typed)
	hasPrefix := func(name string) bool { return strings.HasPrefix(name, typed) }
	if slices.ContainsFunc(similar, hasPrefix) {
		similar = slices.DeleteFunc(similar, func(name string) bool { return !hasPrefix(name) })
	}
	if len(similar) == 0 {
		return ""
	}
	return ": did you mean " + strings.Join(similar, " or ") + "?"
}
