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
		Short: "Fence this host if its lease expires while the agent is down",
		Long: "Self-fencing: stop this host's control plane if its lease expires while the agent is down.\n\n" +
			"systemd runs this whenever the agent exits (ExecStopPost=). It sets a timer that stops the\n" +
			"control plane when the lease expires. If the agent returns first, it renews the lease and\n" +
			"removes the timer. Without a lease there is nothing to stop.",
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
