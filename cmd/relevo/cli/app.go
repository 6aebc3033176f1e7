package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

func newAppCommand(a *app) *cobra.Command {
	cmd := question[api.Apps]{
		use: "app [NAME]", short: "List applications; install, update, move and remove them", args: cobra.MaximumNArgs(1),
		long: "List the applications of the catalogue and those that are installed: where each runs, how to\n" +
			"open it, and how old the copy of its data is. With a name, show the details and\n" +
			"settings of one. Exit code 3 means that an application is down.",
		ask: askApps, show: showApps,
		code: appsExitCode,
	}.command(a)
	cmd.Aliases = []string{"apps"}
	for _, o := range appOrders {
		cmd.AddCommand(o.command(a))
	}
	cmd.AddCommand(newAppLogCommand(a), newAppCheckCommand(a))
	return cmd
}

func appsExitCode(v api.Apps) int {
	if v.Unknown != "" || slices.ContainsFunc(v.Apps, func(x api.App) bool { return x.State == api.AppDown || x.State == api.AppWaiting }) {
		return exitDegraded
	}
	return exitOK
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

var appColours = map[api.AppState]string{api.AppRunning: green, api.AppDown: red, api.AppWaiting: red, api.AppWorking: yellow}

func showApps(p *page, v api.Apps, args []string) {
	if len(args) == 1 && args[0] != "list" {
		x := v.Apps[0]
		if v.Unknown != "" && x.State == api.AppAvailable {
			x.State = "not known whether it is installed"
			x.Why = v.Unknown
		}
		showApp(p, x)
		return
	}
	var installed, others [][]span
	for _, x := range v.Apps {
		if x.State == api.AppAvailable {
			others = append(others, []span{{bold, x.Name}, {text: x.Version}, {text: memoryOf(x)}, {text: x.About["en"]}})
		} else {
			installed = append(installed, []span{{bold, x.Name}, {text: x.Version}, {appColours[x.State], string(x.State)}, {text: x.Board}, {text: dash(x.URL)}, copyOf(p, x)})
		}
	}
	if len(installed) > 0 {
		p.table([]string{"INSTALLED", "VERSION", "STATE", "HOST", "OPEN", "COPY"}, installed)
		p.line()
	}
	before := p.b.Len()
	for _, x := range v.Apps {
		showAppNotes(p, x)
	}
	for _, text := range v.Warnings {
		p.line(span{yellow, "Note: "}, span{text: text})
	}
	if v.Unknown != "" {
		p.line(span{red, "Not known which are installed: "}, span{text: v.Unknown})
	}
	if p.b.Len() > before {
		p.line()
	}
	if len(others) > 0 {
		p.table([]string{"CATALOGUE", "VERSION", "MEMORY", "WHAT"}, others)
	}
	if len(others) > 0 && v.Unknown == "" {
		p.line()
		p.text("`sudo relevo app install NAME` installs one, and `relevo app NAME` tells more.")
	}
}

// memoryOf counts as the boards' memory is sold, and as "512 are needed" does.
func memoryOf(x api.App) string { return fmt.Sprintf("%d MB", x.Memory>>20) }

func copyOf(p *page, x api.App) span {
	if x.CopyBoard == "" && x.CameBack != nil {
		return span{yellow, "none yet since it came back"}
	}
	if x.CopyBoard == "" {
		return span{yellow, "none yet"}
	}
	if len(x.Uncopied) > 0 {
		return span{yellow, "partial, " + p.since(x.Copied) + " old, on " + x.CopyBoard}
	}
	return span{text: p.since(x.Copied) + " old, on " + x.CopyBoard}
}

func showAppNotes(p *page, x api.App) {
	note := func(colour, text string) { p.line(span{colour, x.Name + ": "}, span{text: text}) }
	if x.Work != nil {
		note(yellow, describeWork(x.Work))
	}
	if x.Why != "" {
		note(red, x.Why)
	}
	if x.Failed != nil && x.Failed.Switched {
		note(red, "after its "+x.Failed.Verb.Noun()+" the pods have not become ready: "+x.Failed.Why)
	} else if x.Failed != nil {
		note(red, "its last "+x.Failed.Verb.Noun()+" has failed: "+x.Failed.Why)
	}
	if f := x.AutoFailover; f != nil && f.Ready {
		note(green, fmt.Sprintf("it fails over to %s by itself after %s, and is copied every %s while it changes", x.CopyBoard,
			human(time.Duration(f.Wait)*time.Second), human(time.Duration(x.CopyInterval)*time.Second)))
		for _, risk := range f.Risks {
			note(yellow, "not checked: "+risk)
		}
	} else if f != nil && x.Work == nil && x.State != api.AppWaiting {
		note(yellow, "it would not fail over by itself now: "+f.Why)
	}
	if x.CopyFullRead != "" {
		note(bold, "its last copy read large files in full: "+x.CopyFullRead)
	}
	if b := x.CameBack; b != nil && !b.Lost.IsZero() {
		note(bold, fmt.Sprintf("it failed over %s ago, from a copy that was %s old when %s was last heard", p.since(b.At), human(max(0, b.Lost.Sub(b.Copied))), b.From))
	} else if b != nil {
		note(bold, fmt.Sprintf("it left %s %s ago, and its data was restored from a copy that was %s old", b.From, p.since(b.At), human(b.At.Sub(b.Copied))))
	}
	for _, text := range x.Warnings {
		note(yellow, text)
	}
	if x.Newer != "" {
		note(bold, "`sudo relevo app update "+x.Name+"` brings its folder of now, version "+x.Newer)
	}
}

func showApp(p *page, x api.App) {
	p.line(span{bold, x.Title["en"] + " " + x.Version}, span{text: ": "}, span{appColours[x.State], string(x.State)})
	p.text("%s", x.About["en"])
	p.line()
	if x.URL != "" {
		p.text("Open      %s, or %s", x.URL, x.ByAddress)
	}
	if x.Board != "" {
		p.text("Data      %s on %s", x.Folder, x.Board)
		p.line(span{text: "Copy      "}, copyOf(p, x))
	}
	p.text("Needs     %s of memory, on %s", memoryOf(x), strings.Join(x.Architectures, ", "))
	p.text("From      %s, licence %s", x.Upstream, x.Licence)
	var rows [][]span
	for _, q := range x.Questions {
		otherwise := dash(q.Default)
		if q.Type == api.AskPassword {
			otherwise = "made up"
		}
		rows = append(rows, []span{{bold, q.Key}, {text: cmp.Or(strings.Join(q.Choices, "|"), q.Type)}, {text: otherwise}, {text: q.Label["en"]}})
	}
	if p.line(); len(rows) > 0 {
		p.table([]string{"--set", "TYPE", "DEFAULT", "WHAT"}, rows)
	}
	showAppNotes(p, x)
}

func newAppCheckCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "check FOLDER...", Short: "Validate the folder of an application", Args: cobra.MinimumNArgs(1),
		Long: "Validate the folder of an application. This needs no agent and no cluster. To check kinds and\n" +
			"ports against the cluster, too, use `relevo app install --dry-run`.",
		RunE: func(_ *cobra.Command, dirs []string) (err error) {
			for _, dir := range dirs {
				f, mistakes := folder.Read(dir)
				if f != nil {
					fmt.Fprintln(a.stdout, sanitize.Printable(fmt.Sprintf("%s: no mistake in %s %s, with %s", dir, f.Name, f.Version, count(len(f.Objects), "manifest", "manifests"))))
					if uncopied := folder.TemplatesOf(f.Objects).HostPathWarning(); uncopied != "" {
						fmt.Fprintln(a.stdout, sanitize.Printable(dir+": note: "+uncopied))
					}
					continue
				}
				for _, text := range mistakes {
					fmt.Fprintln(a.stdout, sanitize.Printable(dir+": "+text))
				}
				err = errors.New("correct that, and check again; docs/apps-own.md has the format")
			}
			return err
		},
	}
}

// newAppPipeCommand returns the remote shell of the rsync that fetches data. It ignores the command that rsync adds.
func newAppPipeCommand(a *app) *cobra.Command {
	return &cobra.Command{Use: "app-pipe HOST TICKET PASS REST...", Hidden: true, DisableFlagParsing: true, Args: cobra.MinimumNArgs(3), Short: "Connect rsync to another host; a step starts it",
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := a.client()
			if err != nil {
				return err
			}
			defer c.Close()
			ctx, cancel := context.WithTimeout(cmd.Context(), api.StreamLimit+time.Minute)
			defer cancel()
			answer, err := c.Stream(ctx, api.PathAppData, url.Values{api.ParamNode: {args[0]}, api.ParamTicket: {args[1]}}, io.MultiReader(strings.NewReader(args[2]), cmd.InOrStdin()))
			if err != nil {
				return err
			}
			defer answer.Close()
			_, err = io.Copy(a.stdout, answer)
			return err
		}}
}
