package cli

import (
	"encoding/json"
	"fmt"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Result is the outcome of a command that changes something.
type Result struct {
	// Changed is false if all was as requested already. In a dry run it tells what a real run would do.
	Changed bool
	// Details is a struct or a map whose keys -o json prints after "changed". It may be nil. A command that fails prints
	// nothing unless it has details, since it may not know what has changed.
	Details any
}

// changingKey is the annotation of the commands that were passed to [App.Changing].
const changingKey = "changing"

// IsChanging reports whether cmd was passed to [App.Changing].
func IsChanging(cmd *cobra.Command) bool { return cmd.Annotations[changingKey] != "" }

// Changing declares that cmd changes something, gives it the flag --output, and returns its RunE. With -o json or
// -o yaml the standard output has only the result, and whatever run prints goes to the standard error.
func (a *App) Changing(cmd *cobra.Command, run func(*cobra.Command, []string) (Result, error)) func(*cobra.Command, []string) error {
	cmd.Annotations = map[string]string{changingKey: "yes"}
	a.format = FormatTable
	if cmd.Flags().Lookup("output") == nil {
		cmd.Flags().VarP(&a.format, "output", "o", "table, json or yaml")
	}
	return func(cmd *cobra.Command, args []string) error {
		if !a.ForScript() {
			_, err := run(cmd, args)
			return err
		}
		stdout := a.Stdout
		a.Stdout = a.Stderr
		cmd.SetOut(a.Stderr)
		result, err := run(cmd, args)
		a.Stdout = stdout
		if err == nil {
			return a.Print(a.format, result, nil)
		}
		if result.Details != nil {
			_ = a.Print(a.format, result, nil) // The failure matters more.
		}
		return err
	}
}

// MarshalJSON returns one object, with "changed" and the keys of the details.
func (r Result) MarshalJSON() ([]byte, error) {
	details, err := json.Marshal(r.Details)
	if err != nil {
		return nil, err
	}
	if r.Details == nil || string(details) == "{}" {
		return fmt.Appendf(nil, `{"changed":%t}`, r.Changed), nil
	}
	return fmt.Appendf(nil, `{"changed":%t,%s`, r.Changed, details[1:]), nil
}

// ForScript reports whether a command that changes something prints its result as JSON or YAML.
func (a *App) ForScript() bool { return a.format == FormatJSON || a.format == FormatYAML }

// Show prints the text that show writes, unless a script gets the same from [Result.Details].
func (a *App) Show(show func(p *Printer)) {
	if !a.ForScript() {
		p := a.NewPrinter()
		show(p)
		fmt.Fprint(a.Stdout, p.String())
	}
}

// SayUnchanged tells a person that the command has changed nothing.
func (a *App) SayUnchanged() {
	a.Show(func(p *Printer) { p.Text("Nothing was changed.") })
}

// resultOf returns the agent's answer to a request as the result of a command.
func resultOf(done api.Done) Result {
	changed := !done.Unchanged
	done.Unchanged = false // One key is enough.
	return Result{Changed: changed, Details: done}
}

// ShowDone prints the agent's answer to a request unless err is set, and returns it as the command's result. It takes
// the results of [App.SendRequest] as they are.
func (a *App) ShowDone(done api.Done, err error) (Result, error) {
	if err != nil {
		return Result{}, err
	}
	for _, line := range []string{done.Text, done.Next} {
		if line != "" && !a.ForScript() {
			fmt.Fprintln(a.Stdout, sanitize.Printable(line))
		}
	}
	if done.Unchanged {
		a.SayUnchanged()
	}
	return resultOf(done), nil
}
