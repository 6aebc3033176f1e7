package command

import (
	"fmt"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/addons/volumes/volumes"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// NewMountsCommand returns the hidden command that looks after the old paths of protected claims without the agent.
func NewMountsCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:    "volume-mounts",
		Hidden: true,
		Args:   cobra.NoArgs,
		Short:  "Show protected claims at their old paths; systemd and the package start it",
	}
	withdraw := cmd.Flags().Bool("withdraw", false, "the package is being removed")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		host := steps.Local(volumes.ReadWhereabouts)
		if !*withdraw {
			return host.RestoreMounts(cmd.Context())
		}
		lacking, err := host.WithdrawMounts()
		for _, path := range lacking {
			fmt.Fprintf(a.Stderr, "relevo: a backup of this host no longer gets the volume that was at %s: save it where its PersistentVolume is\n", path)
		}
		return err
	}
	return cmd
}
