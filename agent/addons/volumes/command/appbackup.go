package command

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	backupcmd "relevo.dev/relevo/agent/addons/backup/command"
	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// addFromFlags adds the flags with which `relevo app restore` takes the data from a backup.
func (j *appCommand) addFromFlags(cmd *cobra.Command, spec *api.AppSpec) {
	from := cmd.Flags().String("from", "", "take the data from this backup `file`, in the place of its copy")
	open := backupcmd.AddKeyFlag(j.App, cmd)
	cmd.Flags().StringVar(&spec.On, "to", "", "with --from: `host` that runs it then, or HOST:DIRECTORY (default: its own, or else the best)")
	restore := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !cmd.Flags().Changed("from") {
			if cmd.Flags().Changed("to") || cmd.Flags().Changed("key") {
				return errors.New("--to and --key are for a backup: name one with --from FILE, or leave them out")
			}
			return restore(cmd, args)
		}
		file, progress, err := open(*from)
		if err != nil {
			return err
		}
		m, err := file.FindData(cmd.Context(), strings.ToLower(args[0]))
		if progress.End(); err != nil {
			return cli.AsRoot(err)
		}
		if p := j.NewPage(); j.Out == cli.FormatTable {
			p.Text("%s has %s of data, as it was %s ago.", file.Path, cli.Size(float64(m.Bytes)), p.Since(m.At))
			fmt.Fprint(j.Stdout, p.String())
		}
		spec.Backup = &api.AppBackup{At: m.At, Ticket: jobs.NewID(), Version: m.Version, Bytes: m.Bytes}
		j.send = func(c *api.Client, p *api.AppPlan) error {
			defer progress.End()
			if err := file.SendData(cmd.Context(), c, p, spec.Backup.Ticket, j.Env("SUDO_USER")); err != nil {
				return fmt.Errorf("nothing was changed: %w", err)
			}
			// The order is planned anew, for the board that has the data now.
			spec.Backup.Bytes = 0
			p.Digest = ""
			if spec.On == "" {
				spec.On = p.BackupBoard
			}
			return nil
		}
		return restore(cmd, args)
	}
}
