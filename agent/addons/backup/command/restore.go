package command

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// restorePlan is what `relevo restore --dry-run` prints.
type restorePlan struct {
	Manifest archive.Manifest `json:"manifest"`
	api.Examined
}

// NewRestoreCommand returns `relevo restore`.
func NewRestoreCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore the cluster from a backup",
		Long: "Restore the cluster from a backup. The master first tests the backup in a sandbox, and the\n" +
			"command shows what would change, by kind of object, and asks. Then the master stops, sets\n" +
			"its datastore aside, and starts from the backup with higher revisions, so that clients list\n" +
			"again. The standbys follow automatically. If there is no master, a standby is promoted.\n\n" +
			"If the cluster is gone, use `relevo init --restore` on a new host. For single objects,\n" +
			"use `relevo backup open`. With --dry-run, exit code 3 means that the test has failed.",
		Args: cobra.ExactArgs(1),
	}
	open := AddKeyFlag(a, cmd)
	f := cmd.Flags()
	dryRun := f.Bool("dry-run", false, "show what would change, and change nothing")
	f.BoolP("yes", "y", false, "do not ask")
	keys := f.Bool("with-keys", false, "also put back the control plane's keys and manifests; with k3s that is always done")
	force := f.Bool("force", false, "restore even if the control plane does not start on the backup in the sandbox")
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (cli.Result, error) {
		ctx := cmd.Context()
		dialogue := a.Dialogue(cmd)
		if dialogue.In == nil && !dialogue.Yes && !*dryRun {
			return cli.Result{}, errors.New("nothing was changed, since there is no terminal to ask on: run it with --dry-run, then with --yes")
		}
		file, progress, err := open(args[0])
		if err != nil {
			return cli.Result{}, err
		}
		defer progress.End()
		agent := a.Client()
		if agent.Err != nil {
			return cli.Result{}, agent.Err
		}
		contents, err := file.Verify(ctx)
		if err != nil {
			return cli.Result{}, cli.AsRoot(err)
		}
		q := url.Values{api.ParamFor: {api.ForRestore}, api.ParamBy: {a.Env("SUDO_USER")}, api.ParamFile: {file.Path}}
		if *dryRun {
			q.Set(api.ParamFor, api.ForDryRun)
		}
		if *keys {
			q.Set(api.ParamKeys, "yes")
		}
		if *force {
			q.Set(api.ParamForce, "yes")
		}
		found, err := file.Examine(ctx, agent, q)
		if progress.End(); err != nil {
			return cli.Result{}, fmt.Errorf("nothing was changed: %w", err)
		}
		q = maps.Clone(q)
		q.Set(api.ParamNode, found.Node)
		q.Set(api.ParamTicket, found.Ticket)
		refusal := restoreRefusal(found, *force)
		found.Ticket = ""
		apps, _ := agent.Apps(ctx) // Without a master they are not known.
		found.Warnings = append(found.Warnings, appsInRestore(apps.Apps)...)
		for _, namespace := range apps.Namespaces {
			found.Warnings = append(found.Warnings, "the workloads of "+api.AppSubject(namespace.Name)+" are rolled back, and its protected volumes keep their present data and host; "+
				"a claim that is not protected and was deleted since comes back without its data")
		}
		plan := restorePlan{contents.Manifest, found}
		a.Show(func(p *cli.Printer) { showRestore(p, plan) })
		result := cli.Result{Changed: refusal == nil, Details: plan}
		if *dryRun {
			if !found.Rehearsal.OK {
				a.Code = cli.ExitDegraded
			}
			return result, nil
		}
		if refusal != nil {
			return result, refusal
		}
		if agreed, err := dialogue.Insisted("\nRestore it"); err != nil || !agreed {
			q.Set(api.ParamCancel, "yes")
			return cli.Result{}, errors.Join(errors.New("nothing was changed: answer yes to restore it"), err, restore(context.WithoutCancel(ctx), a, agent, q, progress))
		}
		if err := restore(ctx, a, agent, q, progress); err != nil {
			return cli.Result{}, err
		}
		return result, nil
	})
	return cmd
}

// appsInRestore corrects the list of changes, which compares only the datastores.
func appsInRestore(apps []api.App) (notes []string) {
	var names []string
	for _, app := range apps {
		if app.State != api.AppAvailable {
			names = append(names, app.Name)
		}
		if app.State == api.AppWaiting {
			notes = append(notes, fmt.Sprintf("relevo cannot reach %s: make sure that it is off, or its kubelet may start the backup's pod of %s on newer data", app.Board, app.Name))
		}
	}
	if len(names) > 0 {
		notes = append(notes, "these applications are not rolled back, even if their objects are listed above; one that has changed since the backup restarts: "+strings.Join(names, ", "))
	}
	return notes
}

// restoreRefusal returns why the examined backup is not restored, or nil.
func restoreRefusal(found api.Examined, force bool) error {
	const failed = "nothing was changed, since the backup has not passed its check: "
	switch {
	case found.Rehearsal.OK:
		return nil
	case !found.Restorable(true):
		return errors.New(failed + "choose another, or fix the cause shown above; `sudo relevo init --restore FILE` on a new host uses the backup's own settings")
	case !force:
		return errors.New(failed + "choose another, fix the cause shown above, or add --force to restore it anyway")
	}
	return nil
}

// restore has a candidate serve the backup that it has examined.
func restore(ctx context.Context, a *cli.App, agent *api.Client, q url.Values, progress *cli.Progress) error {
	begin := a.Now()
	answer, err := agent.Stream(ctx, api.PathBackupRestore, q, nil)
	if err != nil {
		return err
	}
	err = api.EachProgress(answer, func(p api.Progress) error {
		switch {
		case p.Promote != "":
			progress.Step("promoting " + p.Promote)
			_, err := agent.Do(ctx, api.Order{Verb: api.VerbFailover, To: p.Promote, Force: true, By: a.Env("SUDO_USER"), Why: "restore of a backup"})
			return err
		case p.Done != "":
			fmt.Fprintf(a.Stdout, "Restored in %s: %s\nThe standbys replicate it again; `relevo status` shows when they are ready.\n", cli.Duration(a.Now().Sub(begin).Round(time.Second)), sanitize.Printable(p.Done))
		default:
			progress.Step(p.Step)
		}
		return nil
	})
	if ctx.Err() != nil {
		return errors.New("the restore goes on without this command: `relevo history` shows what becomes of it")
	}
	return err
}

func showRestore(p *cli.Printer, plan restorePlan) {
	describeBackup(p, plan.Manifest)
	showRehearsal(p, plan.Rehearsal)
	if !plan.Rehearsal.OK && len(plan.Changes) == 0 { // only --force compares such a backup
		showWarnings(p, plan.Warnings)
		return
	}
	var rows [][]cli.Span
	for _, c := range plan.Changes {
		more := ""
		if c.Returns+c.Reverts+c.Goes > len(c.Examples) {
			more = " …"
		}
		number := func(n int) cli.Span { return cli.Span{Text: strconv.Itoa(n)} }
		rows = append(rows, []cli.Span{{Text: c.Resource}, number(c.Returns), number(c.Reverts), number(c.Goes), {Text: strings.Join(c.Examples, " ") + more}})
	}
	if p.Line(); len(rows) == 0 {
		p.Text("No object would change.")
	} else {
		p.Table([]string{"KIND", "COME BACK (+)", "CHANGE BACK (~)", "GO (-)", "FOR INSTANCE"}, rows)
	}
	p.Line()
	if n := len(plan.Keys); n > 0 {
		what := "They are put back, too"
		if plan.KeysStay {
			what = "The present ones stay; --with-keys puts those back"
		}
		p.Text("Of the control plane's keys and manifests the backup has %s with other content, such as %s. %s.", cli.Count(n, "file", "files"), plan.Keys[0], what)
	}
	if plan.NoMaster {
		p.Text("There is no master: %s would become it.", plan.Node)
	} else {
		p.Text("The API would be away while the control plane on %s starts again. Its present datastore is kept aside.", plan.Node)
	}
	if text := plan.Manifest.AboutData(); text != "" {
		p.Text("%s", text)
	}
	showWarnings(p, plan.Warnings)
}
