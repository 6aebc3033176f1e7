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
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c, err := a.Client()
		if err != nil {
			return err
		}
		defer c.Close()
		done, err := c.Do(cmd.Context(), api.Order{Verb: api.VerbVolumeAdopt, To: args[0], By: a.Env("SUDO_USER"), App: &api.AppSpec{On: args[1]}})
		if err != nil {
			return err
		}
		return a.Print(cli.FormatTable, done, func(p *cli.Printer) { p.Text("%s", done.Text) })
	}
	return cmd
}
