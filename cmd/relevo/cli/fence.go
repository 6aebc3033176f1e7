package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/controlplane/hotstandby"
	"relevo.dev/relevo/agent/failover/fence"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/systemd"
)

func newFenceCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "fence",
		Short: "Stop the control plane when the lease ends without an agent",
		Long: "Stop this host's control plane when its lease ends without an agent.\n\n" +
			"systemd runs this whenever the agent ends (ExecStopPost=). As long as the lease lasts,\n" +
			"the control plane keeps running, and a systemd timer stops it at the end of the lease.\n" +
			"If the agent is back before that, it renews the lease and removes the timer. Without a\n" +
			"lease there is nothing to stop.",
		Args: cobra.NoArgs,
	}
	file := cmd.Flags().String("file", leasefile.DefaultPath, "`file` in which the agent records the lease")
	now := cmd.Flags().Bool("now", false, "stop at once if the lease has not been renewed; used by the timer")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		m := systemd.NewManager()
		defer m.Close()
		if err := hotstandby.Clean(cmd.Context(), m); err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "fence: %v\n", err)
		}
		f := fence.New(*file, m, cmd.ErrOrStderr())
		return f.Run(cmd.Context(), *now)
	}
	return cmd
}
