package command

import (
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/backup/job"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/cmd/relevo/cli"
)

func newBackupPruneCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "prune [FOLDER]",
		Short: "Show why each backup is kept, and delete the surplus ones",
		Long: "Apply backup.keep to FOLDER (default: backup.folder), as each scheduled\n" +
			"backup does. The command shows its plan and asks. It deletes only scheduled backups that\n" +
			"this host wrote and that still have their checksums. It also works on a full disk.",
		Args: cobra.MaximumNArgs(1),
	}
	f := cmd.Flags()
	dryRun := f.Bool("dry-run", false, "show the plan, and change nothing")
	f.BoolP("yes", "y", false, "do not ask")
	path := f.String("config", config.DefaultPath, "configuration `file`")
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (cli.Result, error) {
		cfg, err := ownConfig(a, *path)
		if err != nil {
			return cli.Result{}, err
		}
		dir, err := backupDirectory(cmd, cfg, *path, args)
		if err != nil {
			return cli.Result{}, err
		}
		progress := a.NewProgress()
		defer progress.End()
		w := job.Write{Agent: a.Client(), Config: cfg, Folder: dir, By: a.Env("SUDO_USER"), Progress: progress}
		plan, err := w.Prune(cmd.Context(), func(plan job.PrunePlan) (bool, error) {
			progress.End()
			a.Show(func(p *cli.Printer) { showPrunePlan(p, plan) })
			if *dryRun || len(plan.Surplus) == 0 {
				return false, nil
			}
			return a.Dialogue(cmd).Insisted("Delete " + cli.Count(len(plan.Surplus), "backup", "backups"))
		})
		if err != nil {
			return cli.Result{}, cli.AsRoot(err)
		}
		a.Show(func(p *cli.Printer) { showPruned(p, plan.Pruned) })
		return cli.Result{Changed: len(plan.Pruned) > 0 || (*dryRun && len(plan.Surplus) > 0), Details: plan}, nil
	})
	return cmd
}

// backupDirectory returns the argument FOLDER, or else backup.folder of the configuration at path.
func backupDirectory(cmd *cobra.Command, cfg *config.Config, path string, args []string) (string, error) {
	if len(args) > 0 {
		return filepath.Abs(args[0])
	}
	if cfg.Backup.Folder == "" {
		return "", fmt.Errorf("%s has no backup.folder: name one, as in `sudo %s /media/usb`", path, cmd.CommandPath())
	}
	return cfg.Backup.Folder, nil
}

func showPrunePlan(p *cli.Printer, plan job.PrunePlan) {
	var rows [][]cli.Span
	for _, b := range plan.Backups {
		rows = append(rows, []cli.Span{{Text: filepath.Base(b.File)}, {Text: cli.Size(float64(b.Bytes))}, {Text: b.Retention}})
	}
	if len(rows) > 0 {
		p.Table([]string{"FILE", "SIZE", "RETENTION"}, rows)
	}
	if len(plan.Surplus) == 0 {
		p.Text("No backup is surplus. To make room, lower backup.keep, or delete files with rm.")
	}
}

func showPruned(p *cli.Printer, files []string) {
	for _, file := range files {
		p.Text("Pruned %s.", file)
	}
}
