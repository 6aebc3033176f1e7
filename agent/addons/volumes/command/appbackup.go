package command

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	backupcmd "relevo.dev/relevo/agent/addons/backup/command"
	"relevo.dev/relevo/agent/addons/backup/job"
	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// addFromFlags adds the flags with which `relevo app restore` takes the data from a backup.
func (j *appCommand) addFromFlags(cmd *cobra.Command, spec *api.AppSpec) {
	from := cmd.Flags().String("from", "", "restore from this backup `file` instead of a copy")
	open := backupcmd.AddKeyFlag(j.App, cmd)
	cmd.Flags().StringVar(&spec.On, "to", "", "with --from: `host` that runs it then, or HOST:DIRECTORY (default: its own, or else the best)")
	var opened *job.File
	var progress *cli.Progress
	j.attach = func(order api.Order) (_ sender, err error) {
		if !cmd.Flags().Changed("from") {
			if cmd.Flags().Changed("to") || cmd.Flags().Changed("key") {
				return nil, errors.New("--to and --key are for a backup: name one with --from FILE, or leave them out")
			}
			return nil, nil
		}
		if opened == nil { // A key can be read from the standard input only once.
			if opened, progress, err = open(*from); err != nil {
				return nil, err
			}
		}
		file := &job.File{Path: opened.Path, Keys: opened.Keys, Progress: progress}
		m, err := file.FindData(cmd.Context(), strings.ToLower(order.To))
		if progress.End(); err != nil {
			return nil, cli.AsRoot(err)
		}
		j.Show(func(p *cli.Printer) {
			p.Text("%s has %s of data, as it was %s ago.", file.Path, cli.Size(float64(m.Bytes)), p.Since(m.At))
		})
		spec := order.App
		spec.Backup = &api.AppBackup{At: m.At, Ticket: jobs.NewID(), Version: m.Version, Bytes: m.Bytes}
		return func(c *api.Client, p *api.AppPlan) error {
			defer progress.End()
			if err := file.SendData(cmd.Context(), c, p, spec.Backup.Ticket, j.Env("SUDO_USER")); err != nil {
				return fmt.Errorf("nothing was changed: %w", err)
			}
			// The order is planned anew, for the board that has the data now.
			spec.Backup.Bytes = 0
			p.Digest = ""
			spec.On = cmp.Or(spec.On, p.BackupBoard)
			return nil
		}, nil
	}
}
