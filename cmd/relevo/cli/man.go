package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// newManCommand returns the command that prints the manual page. The package adds
// packaging/relevo.1 to it, which has what the help does not say.
func newManCommand(a *App) *cobra.Command {
	return &cobra.Command{Use: "man", Hidden: true, Args: cobra.NoArgs, Short: "Print the manual page, made from the help texts",
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprint(a.Stdout, manual(cmd.Root()))
			return err
		}}
}

// manual returns the manual page of all commands below root, in the language of man(7).
func manual(root *cobra.Command) string {
	var m man
	m.line(`.TH RELEVO 1 "" "relevo" "User Commands"`)
	m.line(".SH NAME\nrelevo \\- %s", roff(root.Short))
	m.line(".SH SYNOPSIS\n.B relevo\n.I command\n.RI [ flags ]")
	m.line(".SH DESCRIPTION")
	m.text(root.Long)
	m.examples(root)
	m.line(".SH COMMANDS")
	for _, g := range root.Groups() {
		m.line(".SS %s", roff(strings.TrimSuffix(g.Title, ":")))
		for _, c := range root.Commands() {
			if c.GroupID == g.ID {
				m.command(c)
			}
		}
	}
	m.line(".SH OPTIONS OF ALL COMMANDS")
	m.flags(root.PersistentFlags())
	return m.String()
}

// man collects the lines of a manual page.
type man struct{ strings.Builder }

func (m *man) line(format string, args ...any) { fmt.Fprintf(m, format+"\n", args...) }

// command describes c and the commands below it.
func (m *man) command(c *cobra.Command) {
	if !c.IsAvailableCommand() {
		return
	}
	_, arguments, _ := strings.Cut(c.Use, " ")
	name := strings.TrimPrefix(c.CommandPath(), c.Root().Name()+" ")
	m.line(".TP\n\\fB%s\\fP %s", roff(name), roff(arguments))
	if c.Long == "" {
		m.text(c.Short + ".")
	} else {
		m.text(c.Long)
	}
	m.line(".RS")
	own := pflag.NewFlagSet("", pflag.ContinueOnError)
	own.AddFlagSet(c.LocalFlags())
	c.InheritedFlags().VisitAll(func(f *pflag.Flag) {
		if c.Root().PersistentFlags().Lookup(f.Name) == nil {
			own.AddFlag(f)
		}
	})
	m.flags(own)
	m.examples(c)
	m.line(".RE")
	if c.Name() == "completion" { // one command for each shell says the same
		return
	}
	for _, below := range c.Commands() {
		m.command(below)
	}
}

// text writes paragraphs.
func (m *man) text(text string) {
	for i, paragraph := range strings.Split(strings.TrimSpace(text), "\n\n") {
		if i > 0 {
			m.line(".sp")
		}
		m.line("%s", roff(paragraph))
	}
}

func (m *man) flags(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden || f.Name == "help" {
			return
		}
		names := "--" + f.Name
		if f.Shorthand != "" {
			names = "-" + f.Shorthand + ", " + names
		}
		value, usage := pflag.UnquoteUsage(f)
		if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
			usage += " (default " + f.DefValue + ")"
		}
		m.line(".TP\n\\fB%s\\fP \\fI%s\\fP\n%s", roff(names), roff(value), roff(usage))
	})
}

func (m *man) examples(c *cobra.Command) {
	if c.Example != "" {
		m.line(".PP\n.EX\n%s\n.EE", roff(c.Example))
	}
}

// roff returns text that man prints as it is. What stands between backquotes becomes bold.
func roff(text string) string {
	text = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "^", `\(ha`, "~", `\(ti`, "\n.", "\n\\&.").Replace(text)
	if strings.HasPrefix(text, ".") {
		text = `\&` + text
	}
	parts := strings.Split(text, "`")
	for i := 1; i < len(parts); i += 2 {
		parts[i] = `\fB` + parts[i] + `\fP`
	}
	return strings.Join(parts, "")
}
