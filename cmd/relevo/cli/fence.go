package cli

import (
	"fmt"
	"os"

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
			"systemd runs this whenever the agent exits (ExecStopPost=). It silences the API until the next\n" +
			"agent renews the lease. relevo-lease-watch.service runs it with --watch beside the control\n" +
			"plane, and stops that when the lease expires, or ten lease periods later if the kernel\n" +
			"silences it. Without a lease there is nothing to stop.",
		Args: cobra.NoArgs,
	}
	file := cmd.Flags().String("file", leasefile.DefaultPath, "`file` in which the agent records the lease")
	now := cmd.Flags().Bool("now", false, "only stop the control plane, if the lease has not been renewed")
	watch := cmd.Flags().Bool("watch", false, "keep running until the lease is released or expires")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		m := systemd.NewManager()
		defer m.Close()
		f := fence.New(*file, m, cmd.ErrOrStderr())
		if *watch {
			f.Preload(cmd.Context())
			m.Close() // systemd would send every change of a unit over the open connection
			return f.Watch(cmd.Context())
		}
		if err := hotstandby.Clean(cmd.Context(), m); err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "fence: %v\n", err)
		}
		if _, agentEnded := os.LookupEnv("SERVICE_RESULT"); !agentEnded { // only systemd sets it
			return f.RunByHand(cmd.Context(), *now)
		}
		return f.Run(cmd.Context(), *now)
	}
	return cmd
}
