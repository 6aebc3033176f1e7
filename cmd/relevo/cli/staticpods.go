package cli

import (
	"context"
	"log/slog"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/systemd"
)

// newStaticPodsCommand returns the commands with which systemd runs a control plane of kubeadm. People use
// `systemctl` and relevo's other commands.
func newStaticPodsCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{Use: "static-pods", Short: "Run the control plane of kubeadm on the master lease", Hidden: true}
	add := func(name, short string, action func(*kubeadm.Pods, context.Context) error) {
		run := func(cmd *cobra.Command, _ []string) error {
			manager := systemd.NewManager()
			defer manager.Close()
			return action(&kubeadm.Pods{
				Dir:     kubeadm.Dir,
				Mark:    kubeadm.MarkPath,
				Proc:    "/proc",
				Kubelet: manager,
				Log:     slog.New(slog.NewTextHandler(a.Stderr, nil)),
			}, cmd.Context())
		}
		cmd.AddCommand(&cobra.Command{Use: name, Short: short, Args: cobra.NoArgs, RunE: run})
	}
	add("run", "Let the kubelet run the control plane until this command is told to end",
		func(pods *kubeadm.Pods, ctx context.Context) error { return pods.Run(ctx, systemd.NewNotifier().Ready) })
	add("kill", "End the control plane at once", (*kubeadm.Pods).Kill)
	add("enforce", "End a control plane that runs without the lease", (*kubeadm.Pods).Enforce)
	add("guard", "Hide the control plane from a kubelet that starts without the lease",
		func(pods *kubeadm.Pods, _ context.Context) error { return pods.Guard() })
	return cmd
}
