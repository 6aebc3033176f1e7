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
	"relevo.dev/relevo/agent/util/lastlines"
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
		manager := systemd.NewManager()
		defer manager.Close()
		fencer := fence.New(*file, manager, cmd.ErrOrStderr())
		if *watch {
			fencer.Preload(cmd.Context())
			manager.Close() // systemd would send every change of a unit over the open connection
			defer fencer.StartWorker(cmd.Context())
			return fencer.Watch(cmd.Context())
		}
		if err := hotstandby.Clean(cmd.Context(), manager); err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "fence: %v\n", err)
		}
		result, agentEnded := os.LookupEnv("SERVICE_RESULT") // Only systemd sets it, for ExecStopPost=.
		if !agentEnded {
			return fencer.RunByHand(cmd.Context(), *now)
		}
		err := fencer.Run(cmd.Context(), *now)
		if result != "success" { // An agent that hung or was killed could not log that, and the journal may be in memory.
			slog.New(lastlines.Handler(lastlines.Pending)).Warn("the agent has failed", "result", result, "status", os.Getenv("EXIT_STATUS"))
		}
		if !manager.Restarting(cmd.Context(), host.Unit) {
			fencer.StartWorker(cmd.Context())
		}
		return err
	}
	return cmd
}

// newStayWorkerCommand returns the command of relevo-worker.service.
func newStayWorkerCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "stay-worker",
		Short:  "Keep a candidate a Node while its agent is down; systemd starts it",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			manager := systemd.NewManager()
			defer manager.Close()
			return fence.KeepNodeRunning(cmd.Context(), manager, slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil)))
		},
	}
}
