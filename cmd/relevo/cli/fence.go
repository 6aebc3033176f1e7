package cli

import (
	"fmt"
	"log/slog"
	"os"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/controlplane/hotstandby"
	"relevo.dev/relevo/agent/failover/fence"
	"relevo.dev/relevo/agent/host"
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
			defer f.StartWorker(cmd.Context())
			return f.Watch(cmd.Context())
		}
		if err := hotstandby.Clean(cmd.Context(), m); err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "fence: %v\n", err)
		}
		if _, agentEnded := os.LookupEnv("SERVICE_RESULT"); !agentEnded { // only systemd sets it
			return f.RunByHand(cmd.Context(), *now)
		}
		err := f.Run(cmd.Context(), *now)
		if !m.Restarting(cmd.Context(), host.Unit) {
			f.StartWorker(cmd.Context())
		}
		return err
	}
	return cmd
}

// newStayWorkerCommand returns the command of relevo-worker.service.
func newStayWorkerCommand() *cobra.Command {
	return &cobra.Command{Use: "stay-worker", Hidden: true, Args: cobra.NoArgs, Short: "Keep a candidate a Node while its agent is down; systemd starts it",
		RunE: func(cmd *cobra.Command, _ []string) error {
			m := systemd.NewManager()
			defer m.Close()
			return fence.StayWorker(cmd.Context(), m, slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil)))
		}}
}
