package command

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"filippo.io/age"
	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/backup"
	"relevo.dev/relevo/agent/addons/backup/bootstrap"
	"relevo.dev/relevo/agent/addons/backup/folder"
	"relevo.dev/relevo/agent/addons/backup/job"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// NewBackupCommand returns `relevo backup`.
func NewBackupCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "backup [FOLDER]",
		Short: "Create, list, check and open backups",
		Long: "Write a backup of the cluster into FOLDER (default: backup.folder), on any\n" +
			"server. It is one file with the datastore, the keys and the settings, taken from a standby\n" +
			"if there is one, and a file with the data of each application and protected service.\n" +
			"The files are verified, and a restore is tested in a sandbox.\n" +
			"Then the command offers to schedule a nightly backup.\n\n" +
			"The file has every secret of the cluster: --recipient encrypts it. On a disk that others can\n" +
			"read, such as FAT, the default is the key of `relevo backup key`. Exit code 3 if the backup\n" +
			"was written, but the restore was not tested or the data of a service is missing.",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 {
				return fmt.Errorf("`relevo backup` takes only FOLDER: leave %q out", args[1])
			}
			if _, err := os.Stat(strings.Join(args, "")); len(args) == 1 && err != nil && !strings.Contains(args[0], "/") {
				return cli.UnknownCommand(cmd, args) // a mistyped command must not become a directory
			}
			return nil
		},
	}
	w := job.Write{MakeKey: func() (*age.X25519Identity, error) { return job.MakeKey(job.KeyFile) }}
	var path string
	var recipients []string
	var nightly, applications bool
	f := cmd.Flags()
	f.StringArrayVarP(&recipients, "recipient", "r", nil, "encrypt it to this public `key`, age1… (default: backup.recipients)")
	f.BoolVar(&applications, "applications", false, "write the data of applications and protected services; false leaves it out (default: backup.applications, which is true)")
	f.BoolVar(&nightly, "nightly", false, "do not ask: write one into this folder every night; if that is set up already, write none now")
	f.BoolVar(&w.NoStart, "no-start", false, "skip the restore test")
	f.BoolVar(&w.Scheduled, "scheduled", false, "do as at night: start it only if that is due, and prune older ones")
	f.StringVar(&path, "config", config.DefaultPath, "configuration `file`")
	f.BoolP("yes", "y", false, "do not ask; only --nightly schedules backups")
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (_ cli.Result, err error) {
		if w.Config, err = ownConfig(a, path); err != nil {
			return cli.Result{}, err
		}
		configured := w.Config.Backup
		if w.Folder, err = backupDirectory(cmd, w.Config, path, args); err != nil {
			return cli.Result{}, err
		}
		for i, r := range recipients {
			if recipients[i], err = config.Recipient(r); err != nil {
				return cli.Result{}, fmt.Errorf("--recipient %w", err)
			}
			w.Config.Backup.Recipients = recipients
		}
		if err := config.CheckRecipientMix(recipients); err != nil {
			return cli.Result{}, fmt.Errorf("--recipient: %w", err)
		}
		conf := &w.Config.Backup
		if conf.Folder = w.Folder; f.Changed("applications") {
			conf.Applications = applications
		}
		conf.ApplicationsSet = conf.ApplicationsSet || nightly || f.Changed("applications")
		w.Agent = a.Client()
		undecided := !configured.ApplicationsSet && isDataUndecided(cmd.Context(), w.Agent, w.Config.Node)
		configured.Applications = configured.Applications && !undecided
		same := configured.Folder == conf.Folder && slices.Equal(configured.Recipients, conf.Recipients) && configured.Applications == conf.Applications
		same = same && !(undecided && nightly)                       // To decline is an answer too.
		if nightly && same && configured.Every > 0 && !w.Scheduled { // One more would be kept for ever, as a manual backup.
			a.Show(func(p *cli.Printer) {
				p.Text("This host writes such backups into %s already. `sudo relevo backup` writes one now.", w.Folder)
			})
			a.SayUnchanged()
			return cli.Result{}, nil
		}
		if nightly && !same { // Each repetition would leave a backup that is never pruned.
			if err := bootstrap.CheckNotOverridden(path, *conf); err != nil {
				return cli.Result{}, fmt.Errorf("no backup was written: %w", err)
			}
		}
		if w.By = a.Env("SUDO_USER"); w.Scheduled && w.By == "" {
			w.By = backup.Scheduler
		}
		d := a.Dialogue(cmd)
		d.Yes = nightly
		d.Out = a.Stderr
		if w.Scheduled {
			d.In = nil
		}
		w.Attended = d.In != nil
		progress := a.NewProgress()
		w.Progress = progress
		written, err := w.Run(cmd.Context())
		if progress.End(); err != nil {
			return cli.Result{}, cli.AsRoot(err)
		}
		if !written.Good() || !written.Started() && !w.NoStart && !w.Scheduled || written.WantsData && written.Lacks != "" {
			a.Code = cli.ExitDegraded
		}
		a.Show(func(p *cli.Printer) { showWritten(p, written) })
		result := cli.Result{Changed: true, Details: written}
		stored := false
		if w.Attended && written.KeyUnstored { // a script's output ends up in logs
			key, err := w.MakeKey()
			if err == nil {
				stored, err = handOverKey(cmd.Context(), a, d, w.Config.Node, key, job.HeldKeys(job.KeyFile))
			}
			if err != nil {
				return result, setup.Unfinished(err, "the backup is written, and the schedule is unchanged. "+storeAdvice)
			}
		}
		if (w.Scheduled && !nightly) || same {
			return result, nil
		}
		if configured.Folder != "" && configured.Folder != w.Folder {
			d.In = nil
		}
		encrypted := written.Encrypted && (stored || !written.KeyAwaited)
		return result, bootstrap.OfferNightly(cmd.Context(), d, path, *conf, configured, encrypted)
	})
	cmd.AddCommand(newBackupListCommand(a), newBackupCheckCommand(a), newBackupOpenCommand(a), newBackupPruneCommand(a), newBackupKeyCommand(a, job.KeyFile), newBackupForgetCommand(a))
	return cmd
}

// isDataUndecided reports whether the schedule of this host, node, has [api.BackupWriter.DataUndecided].
func isDataUndecided(ctx context.Context, agent *api.Client, node string) bool {
	all, _ := agent.Backups(ctx) // The backup reports an agent that does not answer.
	return slices.ContainsFunc(all.Writers, func(w api.BackupWriter) bool { return w.Node == node && w.DataUndecided })
}

// ownConfig reads the configuration of this host for a command that works on its disks.
func ownConfig(a *cli.App, path string) (*config.Config, error) {
	if a.Context != "" {
		return nil, errors.New("backups do not travel through --context: type this on a server")
	}
	c, err := config.Load(path)
	if errors.Is(err, os.ErrNotExist) && path == config.DefaultPath {
		return nil, errors.New("this host is not in a cluster: `sudo relevo init --restore FILE` begins one from a backup")
	}
	return c, cli.AsRoot(err)
}

func showWritten(p *cli.Printer, w job.Written) {
	how := "not encrypted"
	if w.Encrypted {
		how = "encrypted"
	}
	size := cli.Size(float64(w.Size()))
	if w.DataBytes > 0 {
		size += " with the data of services"
	}
	p.Text("Wrote %s: %s, %s, revision %d. Every sum was read back.", w.File, size, how, w.Revision)
	if w.Checked != nil {
		showRehearsal(p, *w.Checked)
	}
	showAppData(p, w.Backup)
	showPruned(p, w.Pruned)
	showWarnings(p, w.Warnings)
}

func showWarnings(p *cli.Printer, warnings []string) {
	for _, text := range warnings {
		p.Line(cli.Span{Colour: cli.Yellow, Text: "warning: "}, cli.Span{Text: text})
	}
}

func showRehearsal(p *cli.Printer, r api.Rehearsal) {
	switch {
	case r.Failed():
		p.Line(cli.Span{Colour: cli.Red, Text: "The control plane does not start on it"}, cli.Span{Text: ", on " + r.Node + ": " + r.Error})
	case r.Why != "":
		p.Line(cli.Span{Colour: cli.Yellow, Text: "The control plane was not started on it"}, cli.Span{Text: ", on " + r.Node + ": " + r.Why})
	default:
		p.Text("The control plane started on it, in a sandbox on %s, and served its objects after %.1f s.", r.Node, r.ReadySeconds)
	}
}

func newBackupListCommand(a *cli.App) *cobra.Command {
	return cli.QueryCommand[api.Backups]{
		Use:   "list [FOLDER]",
		Short: "List the backups that the members have written, or those in a folder",
		Long: "List the members' backups from their records, without reading their disks. STARTED tells\n" +
			"whether a control plane has served one. With FOLDER, list the files that are there, which\n" +
			"needs no agent. RETENTION is the plan as of the last backup.\n\n" +
			"Exit code 3 if `relevo status` warns of backups.",
		Args: cobra.MaximumNArgs(1),
		Ask: func(ctx context.Context, c *api.Client, args []string) (api.Backups, error) {
			if len(args) == 0 {
				return c.Backups(ctx)
			}
			found, err := folder.List(args[0])
			if known, err := c.Backups(ctx); err == nil { // without an agent only the names tell
				for i, f := range found {
					if k := slices.IndexFunc(known.Backups, func(b api.Backup) bool { return filepath.Base(b.File) == filepath.Base(f.File) && b.Bytes == f.Bytes }); k >= 0 {
						found[i].Node, found[i].Checked = known.Backups[k].Node, known.Backups[k].Checked
						found[i].WithoutData, found[i].Lacks = known.Backups[k].WithoutData, known.Backups[k].Lacks
						found[i].Unprotected = known.Backups[k].Unprotected
						found[i].Uncopied = known.Backups[k].Uncopied
						found[i].Manual, found[i].Retention = known.Backups[k].Manual, known.Backups[k].Retention
					}
				}
			}
			return api.Backups{Backups: append([]api.Backup{}, found...), Writers: []api.BackupWriter{}}, cli.AsRoot(err)
		},
		Show: showBackups,
		Degraded: func(b api.Backups) bool {
			warns := func(w api.BackupWriter) bool { return len(w.Problems) > 0 }
			return slices.ContainsFunc(b.Writers, warns) || (b.Missing != nil && warns(*b.Missing))
		},
	}.Command(a)
}

func showBackups(p *cli.Printer, all api.Backups, args []string) {
	var rows [][]cli.Span
	heads := []string{"AGE", "SIZE", "STARTED", "HOST", "FILE", "RETENTION", "WITH THE DATA OF"}
	if !slices.ContainsFunc(all.Backups, func(b api.Backup) bool { return len(b.WithData) > 0 }) {
		heads = heads[:len(heads)-1]
	}
	for _, b := range all.Backups {
		started := cli.Span{Text: "-"}
		switch {
		case b.Started():
			started = cli.Span{Colour: cli.Green, Text: "yes"}
		case !b.Good():
			started = cli.Span{Colour: cli.Red, Text: "failed"}
		}
		rows = append(rows, []cli.Span{{Text: cli.Dash(p.Since(b.At))}, {Text: cli.Size(float64(b.Size()))}, started, {Text: cli.Dash(b.Node)}, {Text: b.File}, {Text: cli.Dash(b.Retention)}, {Text: cli.Dash(api.AppPaths(b.WithData))}}[:len(heads)])
	}
	switch {
	case len(rows) > 0:
		if p.Table(heads, rows); all.Backups[0].Lacks != "" {
			p.Line(cli.Span{Colour: cli.Yellow, Text: "Note on the newest: "}, cli.Span{Text: all.Backups[0].Lacks})
		}
		showUnprotected(p, all.Backups[0])
	case len(args) > 0:
		p.Text("%s has no file called relevo-CLUSTER-TIME.tar.gz.", args[0])
	case all.Missing == nil:
		p.Text("No member has a record of a backup. On a server with the disk, `sudo relevo backup /media/usb` writes one, and `sudo relevo backup list /media/usb` lists those that are there.")
	}
	for _, w := range all.Writers {
		if w.Folder != "" {
			p.Line()
			p.Text("%s %s.", w.Node, cli.BackupSchedule(w))
			cli.ShowProblems(p, w.Problems)
		}
	}
	if w := all.Missing; w != nil {
		if len(rows) > 0 {
			p.Line()
		}
		p.Text("%s %s.", w.Node, cli.BackupSchedule(*w))
		if b := w.Newest; b != nil {
			p.Text("Its last known good backup is %s, %s old.", b.File, cli.Dash(p.Since(b.At)))
		}
		cli.ShowProblems(p, w.Problems)
	}
	for _, f := range all.Failed {
		p.Text("No answer from %s", f)
	}
}

func showAppData(p *cli.Printer, b api.Backup) {
	if len(b.WithData) > 0 {
		p.Text("The data of %s lies beside it, in a file for each service (%s).", api.AppPaths(b.WithData), cli.Size(float64(b.DataBytes)))
	}
	if b.Lacks != "" {
		p.Line(cli.Span{Colour: cli.Yellow, Text: "Note: "}, cli.Span{Text: b.Lacks})
	}
	showUnprotected(p, b)
}

func showUnprotected(p *cli.Printer, b api.Backup) {
	if len(b.Uncopied) > 0 {
		p.Line(cli.Span{Colour: cli.Yellow, Text: "Note: "}, cli.Span{Text: "the backup lacks the unprotected data of " + strings.Join(b.Uncopied, ", ") + ": see `relevo workloads`"})
	}
	if b.Unprotected != "" {
		p.Line(cli.Span{Colour: cli.Yellow, Text: "Note: "}, cli.Span{Text: "the backup lacks the unprotected volumes " + b.Unprotected + ": see `relevo volume`"})
	}
}
