package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// NewAppCommand returns `relevo app`.
func NewAppCommand(a *cli.App) *cobra.Command {
	cmd := cli.QueryCommand[api.Apps]{
		Use: "app [NAME]", Short: "List applications; install, update, move and remove them", Args: cobra.MaximumNArgs(1),
		Long: "List the applications of the catalogue and those that are installed: where each runs, how to\n" +
			"open it, and how old the copy of its data is. With a name, show the details and\n" +
			"settings of one. Exit code 3 means that an application is down.",
		Ask: askApps, Show: showApps,
		Degraded: isAnyDown,
	}.Command(a)
	for _, o := range appOrders {
		cmd.AddCommand(o.command(a, nil))
	}
	cmd.AddCommand(newAppLogCommand(a), newAppCheckCommand(a), newAppCACommand(a))
	return cmd
}

func isAnyDown(v api.Apps) bool {
	return v.Unknown != "" || slices.ContainsFunc(v.Apps, func(x api.App) bool { return x.State == api.AppDown || x.State == api.AppWaiting })
}

func askApps(ctx context.Context, c *api.Client, args []string) (api.Apps, error) {
	v, err := c.Apps(ctx)
	if err != nil || len(args) == 0 || args[0] == "list" {
		return v, err
	}
	if v.Apps = slices.DeleteFunc(v.Apps, func(x api.App) bool { return !strings.EqualFold(x.Name, args[0]) }); len(v.Apps) == 0 {
		return v, errors.New(cmp.Or(v.Unknown, fmt.Sprintf("%.50q is no application and no command: `relevo app` lists the first, and `relevo app --help` the second", args[0])))
	}
	return v, nil
}

var appColours = map[api.AppState]string{api.AppRunning: cli.Green, api.AppDown: cli.Red, api.AppWaiting: cli.Red, api.AppWorking: cli.Yellow}

func showApps(p *cli.Printer, v api.Apps, args []string) {
	p.WarnOfAge(v.AsOf)
	if len(args) == 1 && args[0] != "list" {
		x := v.Apps[0]
		if v.Unknown != "" && x.State == api.AppAvailable {
			x.State = "not known whether it is installed"
			x.Why = v.Unknown
		}
		showApp(p, x)
		return
	}
	var installed, others [][]cli.Span
	for _, x := range v.Apps {
		if x.State == api.AppAvailable {
			others = append(others, []cli.Span{{Colour: cli.Bold, Text: x.Name}, {Text: x.Version}, {Text: memoryOf(x)}, {Text: x.About["en"]}})
		} else {
			installed = append(installed, []cli.Span{{Colour: cli.Bold, Text: x.Name}, {Text: x.Version}, {Colour: appColours[x.State], Text: string(x.State)}, {Text: x.Board}, {Text: cli.Dash(x.URL)}, copyOf(p, x)})
		}
	}
	if len(installed) > 0 {
		p.Table([]string{"INSTALLED", "VERSION", "STATE", "HOST", "OPEN", "COPY"}, installed)
		p.Line()
	}
	before := p.Len()
	for _, x := range v.Apps {
		showAppNotes(p, x)
	}
	for _, text := range v.Warnings {
		p.Line(cli.Span{Colour: cli.Yellow, Text: "Note: "}, cli.Span{Text: text})
	}
	if v.Unknown != "" {
		p.Line(cli.Span{Colour: cli.Red, Text: "Not known which are installed: "}, cli.Span{Text: v.Unknown})
	}
	if p.Len() > before {
		p.Line()
	}
	if len(others) > 0 {
		p.Table([]string{"CATALOGUE", "VERSION", "MEMORY", "WHAT"}, others)
	}
	if len(others) > 0 && v.Unknown == "" {
		p.Line()
		p.Text("`sudo relevo app install NAME` installs one, and `relevo app NAME` tells more.")
	}
}

// memoryOf counts as the boards' memory is sold, and as "512 are needed" does.
func memoryOf(x api.App) string { return fmt.Sprintf("%d MB", x.Memory>>20) }

func copyOf(p *cli.Printer, x api.App) cli.Span {
	if x.CopyBoard == "" && x.CameBack != nil {
		return cli.Span{Colour: cli.Yellow, Text: "none yet since it left " + x.CameBack.From}
	}
	if x.CopyBoard == "" {
		return cli.Span{Colour: cli.Yellow, Text: "none yet"}
	}
	if len(x.Uncopied) > 0 {
		return cli.Span{Colour: cli.Yellow, Text: "partial, " + p.Since(x.Copied) + " old, on " + x.CopyBoard}
	}
	return cli.Span{Text: p.Since(x.Copied) + " old, on " + x.CopyBoard}
}

func showAppNotes(p *cli.Printer, x api.App) {
	note := func(colour, text string) { p.Line(cli.Span{Colour: colour, Text: x.Name + ": "}, cli.Span{Text: text}) }
	if x.Work != nil {
		note(cli.Yellow, describeWork(x.Work))
	}
	if x.Home != "" && x.Work == nil {
		note(cli.Bold, "it returns to "+x.Home+" when that host takes pods again")
	}
	if x.Why != "" {
		note(cli.Red, x.Why)
	}
	if x.Failed != nil && x.Failed.Switched {
		note(cli.Red, "after its "+x.Failed.Verb.Noun()+" the pods have not become ready: "+x.Failed.Why)
	} else if x.Failed != nil {
		note(cli.Red, "its last "+x.Failed.Verb.Noun()+" has failed: "+x.Failed.Why)
	}
	if f := x.AutoFailover; f != nil && f.Ready {
		note(cli.Green, fmt.Sprintf("it fails over to %s by itself after %s, and is copied every %s while it changes", x.CopyBoard,
			cli.Duration(time.Duration(f.Wait)*time.Second), cli.Duration(time.Duration(x.CopyInterval)*time.Second)))
		for _, risk := range f.Risks {
			note(cli.Yellow, "not checked: "+risk)
		}
	} else if f != nil && x.Work == nil && x.State != api.AppWaiting {
		note(cli.Yellow, "it would not fail over by itself now: "+f.Why)
	}
	if x.CopyFullRead != "" {
		note(cli.Bold, "its last copy read large files in full: "+x.CopyFullRead)
	}
	if x.CameBack != nil {
		note(cli.Bold, describeReturn(p, *x.CameBack))
	}
	for _, text := range x.Warnings {
		note(cli.Yellow, text)
	}
	if x.Newer != "" {
		note(cli.Bold, "`sudo relevo app update "+x.Name+"` brings its folder of now, version "+x.Newer)
	}
}

// describeReturn tells why an application runs on other data than its last.
func describeReturn(p *cli.Printer, b api.AppReturn) string {
	ago := p.Since(b.At)
	age := cli.Duration(b.At.Sub(b.Copied))
	switch {
	case b.Kind == api.MoveLost:
		return fmt.Sprintf("it failed over %s ago, after %s was declared off, from a copy that was %s old", ago, b.From, age)
	case !b.Lost.IsZero():
		return fmt.Sprintf("it failed over %s ago, from a copy that was %s old when %s was last heard", ago, cli.Duration(max(0, b.Lost.Sub(b.Copied))), b.From)
	case b.Aside:
		return fmt.Sprintf("it left %s %s ago, for data that had been put aside", b.From, ago)
	case b.Kind == api.MoveBackup:
		return fmt.Sprintf("it left %s %s ago, and its data was restored from a backup that was %s old", b.From, ago, age)
	}
	return fmt.Sprintf("it left %s %s ago, and its data was restored from a copy that was %s old", b.From, ago, age)
}

func showApp(p *cli.Printer, x api.App) {
	p.Line(cli.Span{Colour: cli.Bold, Text: x.Title["en"] + " " + x.Version}, cli.Span{Text: ": "}, cli.Span{Colour: appColours[x.State], Text: string(x.State)})
	p.Text("%s", x.About["en"])
	p.Line()
	if x.URL != "" {
		p.Text("Open      %s", joinURLs(x.URL, x.ByAddress))
	}
	if x.Board != "" {
		p.Text("Data      %s on %s", x.Folder, x.Board)
		p.Line(cli.Span{Text: "Copy      "}, copyOf(p, x))
	}
	p.Text("Needs     %s of memory, on %s", memoryOf(x), strings.Join(x.Architectures, ", "))
	p.Text("From      %s, licence %s", x.Upstream, x.Licence)
	var rows [][]cli.Span
	for _, q := range x.Questions {
		otherwise := cli.Dash(q.Default)
		if q.Type == api.AskPassword {
			otherwise = "made up"
		}
		rows = append(rows, []cli.Span{{Colour: cli.Bold, Text: q.Key}, {Text: cmp.Or(strings.Join(q.Choices, "|"), q.Type)}, {Text: otherwise}, {Text: q.Label["en"]}})
	}
	if p.Line(); len(rows) > 0 {
		p.Table([]string{"--set", "TYPE", "DEFAULT", "WHAT"}, rows)
	}
	showTrustAdvice(p, x)
	showAppNotes(p, x)
}

func newAppCheckCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "check FOLDER...", Short: "Validate the folder of an application", Args: cobra.MinimumNArgs(1),
		Long: "Validate the folder of an application. This needs no agent and no cluster. To check kinds and\n" +
			"ports against the cluster, too, use `relevo app install --dry-run`.",
		RunE: func(_ *cobra.Command, dirs []string) (err error) {
			for _, dir := range dirs {
				f, mistakes := folder.Read(dir)
				if f != nil {
					fmt.Fprintln(a.Stdout, sanitize.Printable(fmt.Sprintf("%s: no mistake in %s %s, with %s", dir, f.Name, f.Version, cli.Count(len(f.Objects), "manifest", "manifests"))))
					if uncopied := folder.TemplatesOf(f.Objects).HostPathWarning(); uncopied != "" {
						fmt.Fprintln(a.Stdout, sanitize.Printable(dir+": note: "+uncopied))
					}
					continue
				}
				for _, text := range mistakes {
					fmt.Fprintln(a.Stdout, sanitize.Printable(dir+": "+text))
				}
				err = errors.New("correct that, and check again; docs/apps-own.md has the format")
			}
			return err
		},
	}
}
