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

	maintenancecmd "relevo.dev/relevo/agent/addons/maintenance/command"
	"relevo.dev/relevo/agent/addons/volumes/apps"
	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/volumes"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// appOrder describes a command that changes one application.
type appOrder struct {
	verb        api.Verb
	short, long string
}

var appOrders = []appOrder{
	{api.VerbAppInstall, "Install an application",
		"Install an application. The command shows its plan and asks, prints the address and the\n" +
			"password once, and waits until the application answers. Ctrl-C does not cancel it.\n" +
			"`relevo app NAME` lists its settings; each has a default. An application that was removed\ngets its data back."},
	{api.VerbAppUpdate, "Update an application, or change its settings",
		"Update an application to the version in its folder, or change its settings or its address. Its data\n" +
			"is copied first. If the new version fails to start, images and data are rolled back. The plan\nlists manual changes that will be overwritten."},
	{api.VerbAppStop, "Stop an application", "Stop an application. During an install, update or move, this cancels that and rolls it back."},
	{api.VerbAppStart, "Start an application", "Start an application, and wait until it answers."},
	{api.VerbAppMove, "Move an application to another host, with its data",
		"Move an application to another host. Its data is copied while it runs, and the rest after it\nhas stopped, so nothing is lost. Its address stays."},
	{api.VerbAppCopy, "Copy the data of an application now", "Copy the data of an application to its second host now. --copy-on, --every and --in-place\n" +
		"also apply to later copies."},
	{api.VerbAppRestore, "Restore an application from a copy or a backup",
		"Start an application from its newest copy, on the host that has that copy. Use it when data\n" +
			"is lost or damaged. Later writes are missing, and the present data is set aside. --copy\n" +
			"takes an older copy, --from a backup."},
	{api.VerbAppRemove, "Remove an application, and keep its data", "Remove an application. Without --purge it keeps data and settings, and says where."},
}

// appStepTitles says what each step does.
var appStepTitles = map[string]string{
	plan.Pull:            "pulling the images",
	plan.Commit:          "recording its version",
	plan.Start:           "starting it",
	plan.Await:           "waiting until it answers",
	plan.Stop:            "stopping it",
	plan.CopyData:        "copying its data",
	plan.Back:            "restoring its previous data",
	plan.Activate:        "putting the copy in place",
	plan.Switch:          "changing its host",
	plan.Discard:         "deleting the data that was put aside",
	plan.Purge:           "deleting its data",
	plan.Forget:          "deleting its namespace",
	plan.Overdue:         "waiting for its host",
	plan.Revoke:          "ending the lease of its host",
	plan.Settle:          "waiting for its former pods to end",
	apps.StepDirectory:   "creating its folder",
	apps.StepApply:       "creating its objects",
	apps.StepRemove:      "deleting its objects",
	volumes.StepDetach:   "taking its claims out of the namespace's protection",
	volumes.StepEnclose:  "taking over the directories",
	volumes.StepBind:     "replacing the PersistentVolumes",
	volumes.StepHandBack: "handing the directories back",
	plan.RecallData:      "bringing its earlier data back",
	plan.Rebind:          "replacing the PersistentVolumes",
	volumes.StepUnbind:   "restoring the PersistentVolumes",
}

var unprotectStepTitles = map[string]string{plan.Purge: "deleting the copies", plan.Forget: "deleting its record"}

// describeWork returns a line of progress, such as "move, step 2 of 7: copying its data".
func describeWork(w *api.AppWork) string {
	text := w.Verb.Noun()
	if w.Undoing {
		text += " has failed, going back"
	} else if w.Steps > 1 {
		text += fmt.Sprintf(", step %d of %d", w.Done+1, w.Steps)
	}
	title := cmp.Or(appStepTitles[w.Step], w.Step)
	if w.Verb == api.VerbVolumeUnprotect {
		title = cmp.Or(unprotectStepTitles[w.Step], title)
	}
	text += ": " + title
	if w.Note != "" { // It is the error of the last attempt, and must not pass for the result.
		text += " (so far: " + w.Note + ")"
	}
	return text
}

// expander turns what a person has typed into one order for each record that it names.
type expander func(context.Context, *api.Client, api.Order) ([]api.Order, error)

// command returns the order's command. Without expand, its argument is the name of one record.
func (o appOrder) command(a *cli.App, expand expander) *cobra.Command {
	cmd := &cobra.Command{Use: o.verb.Noun() + " NAME", Short: o.short, Long: o.long, Args: cobra.ExactArgs(1)}
	var spec api.AppSpec
	var set, files []string
	var cloudy, domains, plain, https, purge, inPlace, auto bool
	f := cmd.Flags()
	j := &appCommand{Proposal: maintenancecmd.NewProposal(a, cmd), expand: expand}
	if o.verb == api.VerbAppInstall || o.verb == api.VerbAppUpdate {
		f.StringArrayVar(&set, "set", nil, "`KEY=answer` for a setting of the application")
		f.StringArrayVar(&files, "set-file", nil, "`KEY=file` that has the answer, such as a password")
		f.StringVar(&spec.Host, "host", "", "the application's `name` before .local (default: its own)")
		f.IntVar(&spec.Port, "port", 0, "its node `port`, from 30000 to 32767; for a web UI that implies --plain (default: its own)")
		f.BoolVar(&https, "https", false, "serve it at https://NAME.local, through the ingress controller (default for a new one)")
		f.BoolVar(&plain, "plain", false, "serve it at a plain port, where passwords cross the LAN unencrypted")
		f.BoolVar(&https, "tls", false, "serve an MQTT broker with TLS (default for a new one)")
		cmd.MarkFlagsMutuallyExclusive("https", "tls", "plain")
		f.BoolVar(&cloudy, "cloudy", true, "show the application in Cloudy's ring, if the cluster takes part in one")
		f.BoolVar(&domains, "domains", false, "show the application to other domains")
	}
	switch o.verb {
	case api.VerbAppInstall:
		f.StringVar(&spec.On, "on", "", "`host` that runs it; HOST:DIRECTORY puts its data on another disk (default: the best)")
	case api.VerbAppMove:
		f.StringVar(&spec.On, "to", "", "`host` that runs it then, or HOST:DIRECTORY (default: the one with its copy)")
	case api.VerbAppCopy:
		f.BoolVar(&spec.AcceptEmpty, "accept-empty", false, "confirm that its data was deleted on purpose")
		f.BoolVar(&spec.AcceptLoss, "accept-loss", false, "keep the present data, and end the warning about set-aside data or a copy that differs")
		f.BoolVar(&spec.DeleteAside, "delete-aside", false, "first delete the data that restores and failovers have put aside")
		f.BoolVar(&inPlace, "in-place", false, "after a host is lost, delete the older copies if it has no room to start otherwise")
	case api.VerbVolumeProtect:
		f.StringSliceVar(&spec.Exclude, "exclude", nil, "`claims` to leave where they are, without a copy; * matches any text")
		f.StringSliceVar(&spec.Include, "include", nil, "`claims` that are no longer excluded")
		f.StringVar(&spec.On, "on", "", "`host` that gets all claims (default: the one with the most data)")
		addBackupGapFlag(cmd, &spec)
	case api.VerbVolumeUnprotect:
		f.BoolVar(&spec.Purge, "purge", false, "delete its copies and the data that was put aside; the claims keep their data")
	case api.VerbAppRemove:
		f.BoolVar(&purge, "purge", false, "also delete its data, settings and copies on all hosts")
	}
	if slices.Contains([]api.Verb{api.VerbAppInstall, api.VerbAppMove, api.VerbAppCopy, api.VerbVolumeProtect}, o.verb) {
		f.StringVar(&spec.CopyOn, "copy-on", "", "`host` that gets its copies, or HOST:DIRECTORY")
		f.StringVar(&spec.Every, "every", "", "`time` between two copies (at first 1m for volumes, 1h for applications)")
	}
	if slices.Contains([]api.Verb{api.VerbAppInstall, api.VerbAppCopy, api.VerbVolumeProtect}, o.verb) {
		f.BoolVar(&auto, "auto-failover", false, "copy every minute, and start from the copy when its host is lost; =false ends that")
		f.StringVar(&spec.FailoverWait, "failover-wait", "", "`time` from the loss of its host to a failover (default: the lease, 25s)")
		f.StringVar(&spec.MaxLoss, "max-loss", "", "no automatic failover if the copy lags by more than this `time` (default 10m)")
	}
	if o.verb == api.VerbAppMove || o.verb == api.VerbAppRestore {
		f.BoolVar(&inPlace, "in-place", false, "delete the older copies on the new host if it has no room to start otherwise")
		f.BoolVar(&spec.WithoutHostPaths, "without-host-paths", false, "start it without the data in its hostPath volumes and excluded claims")
	}
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (_ cli.Result, err error) {
		if spec.Answers, err = readAnswers(set, files); err != nil {
			return cli.Result{}, err
		}
		if f.Changed("cloudy") {
			spec.Cloudy = &cloudy
		}
		if f.Changed("plain") {
			spec.Plain = &plain
		} else if f.Changed("https") || f.Changed("tls") {
			spec.Plain = new(!https)
		}
		if f.Changed("in-place") {
			spec.InPlace = &inPlace
		}
		if f.Changed("auto-failover") {
			spec.AutoFailover = &auto
		}
		if f.Changed("domains") {
			spec.Domains = &domains
		}
		order := api.Order{Verb: o.verb, To: args[0], App: &spec}
		if purge {
			order.Verb = api.VerbAppPurge
		}
		return j.runApp(cmd, order)
	})
	if o.verb == api.VerbAppRestore {
		f.StringVar(&spec.Copy, "copy", "", "`name` of a copy or of set-aside data, as --dry-run lists them (default: the newest)")
		j.addFromFlags(cmd, &spec)
	}
	return cmd
}

// appResult is what -o json prints at the end.
type appResult struct {
	Plan  joinedPlan `json:"plan"`
	App   *api.App   `json:"app"`             // null = it is gone; of several, the first
	Parts []*api.App `json:"parts,omitempty"` // one for each part of the plan
}

// sender brings the host what an order needs, when its plan is agreed on.
type sender func(c *api.Client, plan *api.AppPlan) error

// appCommand shows the plan for an application or a volume, asks, and follows the work.
type appCommand struct {
	*maintenancecmd.Proposal
	expand expander
	attach func(api.Order) (sender, error) // completes an order before it is planned; may be nil
}

// runApp begins nothing unless the plans for all records that the order names are possible.
func (j *appCommand) runApp(cmd *cobra.Command, o api.Order) (_ cli.Result, err error) {
	ctx := cmd.Context()
	c := j.Client()
	if c.Err != nil {
		return cli.Result{}, c.Err
	}
	orders := []api.Order{o}
	if j.expand != nil {
		if orders, err = j.expand(ctx, c, o); err != nil {
			return cli.Result{}, err
		}
	}
	name := orders[0].To
	if orders = withoutFulfilled(ctx, c, orders); len(orders) == 0 {
		j.Show(func(p *cli.Printer) { p.Text("%s is as requested already.", o.To) })
		j.SayUnchanged()
		return cli.Result{Details: api.AppPlan{Name: name, Steps: []string{}}}, nil
	}
	if d := j.Dialogue(cmd); o.Verb == api.VerbVolumeProtect && d.In != nil && !j.DryRun && o.App.AutoFailover == nil && !setsAutoFailover(o.App) {
		if err := askBeforeVolumeProtect(ctx, d, c, orders); err != nil {
			return cli.Result{}, err
		}
	}
	plans := make([]*api.AppPlan, len(orders))
	senders := make([]sender, len(orders))
	for i := range orders {
		orders[i].By = j.Env("SUDO_USER")
		if j.attach != nil {
			if senders[i], err = j.attach(orders[i]); err != nil {
				return cli.Result{}, err
			}
		}
		if plans[i], err = planAppOrder(ctx, c, orders[i]); err != nil {
			return cli.Result{}, err
		}
	}
	if agreed, err := j.propose(cmd, o, plans); !agreed {
		sum := joinPlans(plans)
		return cli.Result{Changed: j.DryRun && len(sum.Steps) > 0 && len(sum.Obstacles) == 0, Details: sum}, err
	}
	for i, order := range orders {
		if plans[i], err = j.begin(ctx, c, order, plans[i], senders[i]); err != nil && i > 0 {
			return cli.Result{}, fmt.Errorf("%s: %w\nThe work on those before it has begun: see `relevo volume`", api.AppTitle(order.To), err)
		} else if err != nil {
			return cli.Result{}, err
		}
	}
	return j.finish(ctx, c, o.Verb, plans)
}

// setsAutoFailover reports whether an order switches automatic failover on, or changes it.
func setsAutoFailover(spec *api.AppSpec) bool {
	if spec.AutoFailover != nil {
		return *spec.AutoFailover
	}
	return spec.FailoverWait+spec.MaxLoss != ""
}

// planAppOrder asks for the plan of an order.
func planAppOrder(ctx context.Context, c *api.Client, o api.Order) (*api.AppPlan, error) {
	o.DryRun = true
	done, err := maintenancecmd.OrderPlanned(ctx, c, o)
	if err != nil {
		return nil, err
	}
	return done.App, nil
}

// propose shows the plans, and reports whether they are to be carried out.
func (j *appCommand) propose(cmd *cobra.Command, o api.Order, plans []*api.AppPlan) (agreed bool, err error) {
	sum := joinPlans(plans)
	if len(sum.Obstacles) > 0 {
		plans = []*api.AppPlan{&sum.AppPlan}
	}
	asks := o.Verb != api.VerbAppStart && o.Verb != api.VerbAppStop && (o.Verb != api.VerbAppCopy || setsAutoFailover(o.App) || o.App.DeleteAside)
	j.Show(func(out *cli.Printer) {
		for _, p := range plans {
			showAppPlan(out, p, asks && !slices.Contains([]api.Verb{api.VerbAppRemove, api.VerbAppPurge, api.VerbVolumeUnprotect}, o.Verb))
		}
	})
	if len(sum.Obstacles) > 0 || j.DryRun || len(sum.Steps) == 0 {
		return false, j.NotBegun(sum.Obstacles)
	}
	if asks {
		err = j.Agreed(cmd, o.Verb == api.VerbAppPurge || o.App.Purge || o.App.DeleteAside || o.Verb == api.VerbAppRestore)
	}
	return err == nil, err
}

// begin gives an order whose plan is agreed on, and returns the plan that has begun.
func (j *appCommand) begin(ctx context.Context, c *api.Client, o api.Order, p *api.AppPlan, send sender) (*api.AppPlan, error) {
	if send != nil {
		if err := send(c, p); err != nil {
			return nil, err
		}
	}
	o.Digest = p.Digest
	done, err := maintenancecmd.OrderPlanned(ctx, c, o)
	if err != nil {
		return nil, err
	}
	if p = done.App; !j.ForScript() && len(p.Logins) > 0 { // now, since the wait may be cut short
		out := j.NewPrinter()
		out.Line(cli.Span{Colour: cli.Bold, Text: "Write this down. It is shown only once."})
		for _, l := range p.Logins {
			out.Text("  %s: %s", l.Label["en"], l.Value)
		}
		fmt.Fprintln(j.Stdout, out.String())
	}
	return p, nil
}

// finish follows the work of each plan to its end, and prints the outcome.
func (j *appCommand) finish(ctx context.Context, c *api.Client, verb api.Verb, plans []*api.AppPlan) (_ cli.Result, failures error) {
	ends := make([]*api.App, len(plans))
	for i, p := range plans {
		var err error
		if ends[i], err = j.followApp(ctx, c, p.Name); err != nil {
			failures = errors.Join(failures, err)
			break
		}
		if ends[i] != nil {
			failures = errors.Join(failures, failureOf(verb, *ends[i]))
		}
	}
	result := appResult{Plan: joinPlans(plans), App: ends[0]}
	if len(ends) > 1 {
		result.Parts = ends
	}
	if failures == nil {
		j.Show(func(out *cli.Printer) {
			for i, p := range plans {
				showAppEnd(out, p, ends[i])
			}
		})
	}
	return cli.Result{Changed: true, Details: result}, failures
}

// failureOf returns the error of an order whose work has ended; nil = it has succeeded.
func failureOf(verb api.Verb, x api.App) error {
	f := x.Failed
	subject := api.AppTitle(x.Name)
	mayMove := verb == api.VerbVolumeProtect || verb == api.VerbAppRestore // Spread claims are moved, and restored data may be.
	switch {
	case f == nil, f.Verb != verb && (!mayMove || f.Verb != api.VerbAppMove):
		return nil
	case f.Switched && verb == api.VerbVolumeProtect:
		return fmt.Errorf("the protected claims of %s have moved to %s, but their pods are not ready: %s\nWhen they are, type the command again", subject, x.Board, f.Why)
	case f.Switched:
		return fmt.Errorf("the data of %s is on %s now, but its pods are not ready: %s\nThey start by themselves when that is fixed, so do not repeat the command; type %s to move them elsewhere",
			subject, x.Board, f.Why, api.AppCommand("move", x.Name, "--to HOST"))
	}
	return fmt.Errorf("the %s of %s has failed: %s\nIts state now: %s. When that is mended, type the command again", verb.Noun(), subject, f.Why, x.State)
}

func showAppPlan(p *cli.Printer, plan *api.AppPlan, withPlaces bool) {
	showAppCopies(p, plan.Copies)
	if withPlaces && len(plan.Steps) > 0 {
		version := plan.Version
		if plan.Before != "" && plan.Before != version {
			version = plan.Before + " to " + version
		}
		p.Line(cli.Span{Colour: cli.Bold, Text: strings.TrimSpace(api.AppTitle(plan.Name) + " " + version)})
		p.Text("Runs on   %s, with its data in %s", plan.Board, plan.Folder)
		copies := "none"
		if plan.CopyBoard != "" {
			copies = plan.CopyBoard + "; old ones are deleted after a week, or earlier if its disk fills up"
		}
		p.Text("Copies    %s", copies)
		if plan.URL != "" {
			p.Text("Address   %s", joinURLs(plan.URL, plan.ByAddress))
		}
	}
	for _, part := range []struct {
		title cli.Span
		lines []string
	}{{cli.Span{Text: "Makes     "}, plan.Makes}, {cli.Span{Colour: cli.Yellow, Text: "Moves     "}, plan.Moves},
		{cli.Span{Colour: cli.Yellow, Text: "Overwrites what was changed by hand: "}, plan.ByHand}, {cli.Span{Colour: cli.Red, Text: "Deletes   "}, plan.Goes},
		{cli.Span{Text: "Keeps     "}, plan.Stays}, {cli.Span{Colour: cli.Yellow, Text: "Note: "}, plan.Warnings}} {
		for _, text := range part.lines {
			if len(plan.Obstacles) == 0 {
				p.Line(part.title, cli.Span{Text: text})
			}
		}
	}
	for _, text := range plan.Obstacles {
		p.Line(cli.Span{Colour: cli.Red, Text: "Not possible: "}, cli.Span{Text: text})
	}
	if len(plan.Steps)+len(plan.Obstacles) == 0 {
		p.Text("%s %s is as its folder says: nothing is to do.", plan.Name, plan.Version)
	} else if p.Len() > 0 {
		p.Line()
	}
}

func showAppCopies(p *cli.Printer, copies []api.AppCopy) {
	if len(copies) == 0 {
		return
	}
	var rows [][]cli.Span
	for _, c := range copies {
		what := "copied"
		bytes := "-"
		if c.Aside {
			what = "put aside"
		}
		if c.Size > 0 {
			bytes = cli.Size(float64(c.Size))
		}
		note := ""
		if c.Altered {
			note = "may be damaged"
		}
		rows = append(rows, []cli.Span{{Colour: cli.Bold, Text: c.Name}, {Text: what + " " + p.Since(c.At) + " ago"}, {Text: bytes}, {Text: cli.Dash(c.Version)}, {Colour: cli.Red, Text: note}})
	}
	p.Table([]string{"--copy", "WHEN", "SIZE", "VERSION", "NOTE"}, rows)
	p.Line()
}

// followApp shows the steps until the work has ended, through a change of the master, too. nil = the application is gone.
func (j *appCommand) followApp(ctx context.Context, c *api.Client, name string) (*api.App, error) {
	step := ""
	progress := j.NewProgress()
	defer progress.End()
	for heard := j.Now(); ; {
		v, err := c.Apps(ctx)
		v.Apps = v.WithNamespaces()
		i := slices.IndexFunc(v.Apps, func(x api.App) bool { return x.Name == name })
		switch {
		case err != nil || v.Unknown != "":
			if j.Now().Sub(heard) > maintenancecmd.AgentPatience {
				return nil, fmt.Errorf("nobody has told of %s for %v: see `relevo status`; the next master goes on with it", api.AppSubject(name), maintenancecmd.AgentPatience)
			}
		case i < 0:
			return nil, nil
		case v.Apps[i].Work == nil:
			return &v.Apps[i], nil
		default:
			w := *v.Apps[i].Work
			heard = j.Now()
			if !j.OnTerminal() { // a line for each step is enough for a log
				w.Note = ""
			}
			if text := describeWork(&w); text != step {
				step = text
				progress.Step(sanitize.Printable(text))
			}
		}
		if !wait.For(ctx, time.Second/2) {
			cancel := "stop"
			if api.AppNamespace(name) != "" {
				cancel = "cancel"
			}
			return nil, fmt.Errorf("the work goes on without this command: see %s, or type %s to take it back", api.AppCommand("", name), api.AppCommand(cancel, name))
		}
	}
}

func showAppEnd(p *cli.Printer, plan *api.AppPlan, x *api.App) {
	switch {
	case api.AppNamespace(plan.Name) != "":
		showNamespaceEnd(p, api.AppTitle(plan.Name), x)
		return
	case x == nil || x.State == api.AppAvailable:
		p.Text("%s is not installed any more.", plan.Name)
		return
	case x.State == api.AppRunning:
		p.Text("%s %s runs on %s. Open %s", x.Name, x.Version, x.Board, joinURLs(x.URL, x.ByAddress))
		if slices.Contains(plan.Makes, "ingress/"+folder.Web) {
			showTrustAdvice(p, *x)
		}
	case x.State == api.AppRemoved:
		p.Text("%s is removed. Its data stays in %s on %s, and `sudo relevo app install %[1]s` uses it again.", x.Name, x.Folder, x.Board)
	default:
		p.Text("%s is %s.", x.Name, x.State)
	}
	copied := slices.Equal(plan.Steps, []string{"copy"})
	if copied && len(x.Uncopied) > 0 {
		p.Text("Only %s was copied to %s.", x.Folder, x.CopyBoard)
	} else if copied {
		p.Text("%s has a copy of its data as it is now.", x.CopyBoard)
	}
	showAppNotes(p, *x)
}
