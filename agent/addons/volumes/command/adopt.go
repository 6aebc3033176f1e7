package command

import (
	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
)

func newAdoptCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "adopt NAMESPACE/CLAIM HOST:DIRECTORY",
		Short: "Create the PersistentVolume for a claim that replaces a hostPath",
		Long: "Create a PersistentVolume for a directory of a host, and reserve it for a claim. No file changes.\n" +
			"Only the claim belongs in your manifests, because a protection replaces the volume.\n" +
			"`sudo relevo workloads protect NAME --dry-run` prints this command, the claim and the pod's patch.",
		Args: cobra.ExactArgs(2),
	}
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (cli.Result, error) {
		return a.ShowDone(a.SendRequest(cmd.Context(), api.Order{Verb: api.VerbVolumeAdopt, To: args[0], App: &api.AppSpec{On: args[1]}}))
	})
	return cmd
}
