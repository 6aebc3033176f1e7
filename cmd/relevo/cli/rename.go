package cli

import (
	"errors"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/setup"
)

func newRenameCommand(a *App) *cobra.Command {
	var paths setup.Paths
	rename := setup.NewRename()
	rename.Objection = a.Addons.RenameObjection
	cmd := &cobra.Command{
		Use:   "rename NAME",
		Short: "Give this host another name in the cluster",
		Long: "Rename this host in the cluster and in its configuration. The old name is refused from then\n" +
			"on. The host keeps its replica and, usually, its vote: the cluster chooses the voters again.\n" +
			"Its names in Linux and Kubernetes do not change.\n\n" +
			"The master cannot be renamed, and neither can a host whose vote cannot be replaced now.",
		Args: cobra.ExactArgs(1),
	}
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (Result, error) {
		if a.Context != "" {
			return Result{}, errors.New("--context does not work here: run `sudo relevo rename` on the host itself")
		}
		if rename.Repeated(cmd.OutOrStdout(), paths, args[0]) {
			return Result{}, nil
		}
		rename.Agent = setup.Agent{Client: a.Client(), By: a.Env("SUDO_USER")}
		return Result{Changed: true}, AsRoot(rename.Run(cmd.Context(), cmd.OutOrStdout(), paths, args[0]))
	})
	cmd.Flags().StringArrayVar(&rename.Address, "address", nil,
		"`host[:port]` of a member (default: the members that this host knows); can be repeated")
	addPathFlags(cmd, &paths, true)
	return cmd
}
