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
	return &cobra.Command{
		Use:    "man",
		Short:  "Print the manual page, made from the help texts",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprint(a.Stdout, renderManPage(cmd.Root()))
			return err
		},
	}
}

// renderManPage returns the manual page of all commands below root, in the language of man(7).
func renderManPage(root *cobra.Command) string {
	var m manPage
	m.writeLine(`.TH RELEVO 1 "" "relevo" "User Commands"`)
	m.writeLine(".SH NAME\nrelevo \\- %s", escapeRoff(root.Short))
	m.writeLine(".SH SYNOPSIS\n.B relevo\n.I command\n.RI [ flags ]")
	m.writeLine(".SH DESCRIPTION")
	m.writeParagraphs(root.Long)
	m.writeExamples(root)
	m.writeLine(".SH COMMANDS")
	for _, g := range root.Groups() {
		m.writeLine(".SS %s", escapeRoff(strings.TrimSuffix(g.Title, ":")))
		for _, c := range root.Commands() {
			if c.GroupID == g.ID {
				m.writeCommand(c)
			}
		}
	}
	m.writeLine(".SH OPTIONS OF ALL COMMANDS")
	m.writeFlags(root.PersistentFlags())
	return m.String()
}

// manPage collects the lines of a manual page.
type manPage struct{ strings.Builder }

func (m *manPage) writeLine(format string, args ...any) { fmt.Fprintf(m, format+"\n", args...) }

// writeCommand writes the entries of c and its subcommands, unless c is hidden.
func (m *manPage) writeCommand(c *cobra.Command) {
	if !c.IsAvailableCommand() {
		return
	}
	_, arguments, _ := strings.Cut(c.Use, " ")
	name := strings.TrimPrefix(c.CommandPath(), c.Root().Name()+" ")
	m.writeLine(".TP\n\\fB%s\\fP %s", escapeRoff(name), escapeRoff(arguments))
	if c.Long == "" {
		m.writeParagraphs(c.Short + ".")
	} else {
		m.writeParagraphs(c.Long)
	}
	m.writeLine(".RS")
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.AddFlagSet(c.LocalFlags())
	c.InheritedFlags().VisitAll(func(f *pflag.Flag) {
		if c.Root().PersistentFlags().Lookup(f.Name) == nil {
			flags.AddFlag(f)
		}
	})
	m.writeFlags(flags)
	m.writeExamples(c)
	m.writeLine(".RE")
	if c.Name() == "completion" { // Its subcommands, one for each shell, all say the same.
		return
	}
	for _, sub := range c.Commands() {
		m.writeCommand(sub)
	}
}

// writeParagraphs writes text, whose paragraphs are separated by empty lines.
func (m *manPage) writeParagraphs(text string) {
	for i, paragraph := range strings.Split(strings.TrimSpace(text), "\n\n") {
		if i > 0 {
			m.writeLine(".sp")
		}
		m.writeLine("%s", escapeRoff(paragraph))
	}
}

// writeFlags writes an entry for each visible flag, with its default unless that is a zero value.
func (m *manPage) writeFlags(flags *pflag.FlagSet) {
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
		m.writeLine(".TP\n\\fB%s\\fP \\fI%s\\fP\n%s", escapeRoff(names), escapeRoff(value), escapeRoff(usage))
	})
}

func (m *manPage) writeExamples(c *cobra.Command) {
	if c.Example != "" {
		m.writeLine(".PP\n.EX\n%s\n.EE", escapeRoff(c.Example))
	}
}

// escapeRoff escapes text so that man prints it literally, except that text between backquotes becomes bold.
func escapeRoff(text string) string {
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
