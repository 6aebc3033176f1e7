package command

import (
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/backup/job"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/cmd/relevo/cli"
)

func newBackupPruneCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "prune [FOLDER]",
		Short: "Show why each backup is kept, and delete the surplus ones",
		Long: "Apply backup.keep of relevo.yaml to FOLDER (default: backup.folder), as each scheduled\n" +
			"backup does. The command shows its plan and asks. It deletes only scheduled backups that\n" +
			"this host wrote and that still have their checksums. It also works on a full disk.",
		Args: cobra.MaximumNArgs(1),
	}
	out := cli.FormatTable
	f := cmd.Flags()
	dryRun := f.Bool("dry-run", false, "show the plan, and change nothing")
	yes := f.BoolP("yes", "y", false, "do not ask")
	path := f.String("config", config.DefaultPath, "configuration `file`")
	f.VarP(&out, "output", "o", "table, json or yaml")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		cfg, err := ownConfig(a, *path)
		if err != nil {
			return err
		}
		dir, err := backupDirectory(cmd, cfg, *path, args)
		if err != nil {
			return err
		}
		agent, err := a.Client()
		if err != nil {
			return err
		}
		defer agent.Close()
		progress := a.NewProgress()
		defer progress.End()
		w := job.Write{Agent: agent, Config: cfg, Folder: dir, By: a.Env("SUDO_USER"), Progress: progress}
		plan, err := w.Prune(cmd.Context(), func(plan job.PrunePlan) (bool, error) {
			progress.End()
			d := setup.Dialogue{Yes: *yes, Out: a.Stdout}
			if out == cli.FormatTable {
				d.In = cli.Interactive(cmd.InOrStdin())
				if err := a.Print(out, plan, func(p *cli.Printer) { showPrunePlan(p, plan) }); err != nil {
					return false, err
				}
			}
			if *dryRun || len(plan.Surplus) == 0 {
				return false, nil
			}
			return d.Insisted("Delete " + cli.Count(len(plan.Surplus), "backup", "backups"))
		})
		if err != nil {
			return cli.AsRoot(err)
		}
		return a.Print(out, plan, func(p *cli.Printer) { showPruned(p, plan.Pruned) })
	}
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
