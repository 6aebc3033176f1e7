package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/api"
)

// addFromFlags adds the flags with which `relevo app restore` takes the data from a backup.
func (j *jobCommand) addFromFlags(cmd *cobra.Command, spec *api.AppSpec) {
	from, open := cmd.Flags().String("from", "", "take the data from this backup `file`, in the place of its copy"), addKeyFlag(j.app, cmd)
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
			return asRoot(err)
		}
		if p := j.newPage(); j.out == formatTable {
			p.text("%s has %s of data, as it was %s ago.", file.Path, size(float64(m.Bytes)), p.since(m.At))
			fmt.Fprint(j.stdout, p.b.String())
		}
		spec.Backup = &api.AppBackup{At: m.At, Ticket: jobs.NewID(), Version: m.Version, Bytes: m.Bytes}
		j.send = func(c *api.Client, p *api.AppPlan) error {
			defer progress.End()
			if err := file.SendData(cmd.Context(), c, p, spec.Backup.Ticket, j.env("SUDO_USER")); err != nil {
				return fmt.Errorf("nothing was changed: %w", err)
			}
			// The order is planned anew, for the board that has the data now.
			if spec.Backup.Bytes, p.Digest = 0, ""; spec.On == "" {
				spec.On = p.BackupBoard
			}
			return nil
		}
		return restore(cmd, args)
	}
}

// showData tells of which applications a backup has the data.
func showData(p *page, b api.Backup) {
	if len(b.WithData) > 0 {
		p.text("The data of %s lies beside it, in a file each.", strings.Join(b.WithData, ", "))
	}
	if b.Lacks != "" {
		p.line(span{yellow, "Note: "}, span{text: b.Lacks})
	}
	showUnprotected(p, b)
}

func showUnprotected(p *page, b api.Backup) {
	if b.Unprotected != "" {
		p.line(span{yellow, "Note: "}, span{text: "the backup lacks the unprotected volumes " + b.Unprotected + ": see `relevo volume`"})
	}
}
