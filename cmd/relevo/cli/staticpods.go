package cli

import (
	"log/slog"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/systemd"
)

// newStaticPodsCommand returns the commands with which systemd runs a control plane of kubeadm. People use
// `systemctl` and relevo's other commands.
func newStaticPodsCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{Use: "static-pods", Short: "Run the control plane of kubeadm on the master lease", Hidden: true}
	pods := func(do func(*cobra.Command, *kubeadm.Pods) error) func(*cobra.Command, []string) error {
		return func(cmd *cobra.Command, _ []string) error {
			m := systemd.NewManager()
			defer m.Close()
			return do(cmd, &kubeadm.Pods{Dir: kubeadm.Dir, Mark: kubeadm.MarkPath, Proc: "/proc", Kubelet: m, Log: slog.New(slog.NewTextHandler(a.Stderr, nil))})
		}
	}
	cmd.AddCommand(
		&cobra.Command{Use: "run", Short: "Let the kubelet run the control plane until this command is told to end", Args: cobra.NoArgs,
			RunE: pods(func(cmd *cobra.Command, p *kubeadm.Pods) error {
				return p.Run(cmd.Context(), systemd.NewNotifier().Ready)
			})},
		&cobra.Command{Use: "kill", Short: "End the control plane at once", Args: cobra.NoArgs,
			RunE: pods(func(cmd *cobra.Command, p *kubeadm.Pods) error { return p.Kill(cmd.Context()) })},
		&cobra.Command{Use: "enforce", Short: "End a control plane that runs without the lease", Args: cobra.NoArgs,
			RunE: pods(func(cmd *cobra.Command, p *kubeadm.Pods) error { return p.Enforce(cmd.Context()) })},
		&cobra.Command{Use: "guard", Short: "Hide the control plane from a kubelet that starts without the lease", Args: cobra.NoArgs,
			RunE: pods(func(_ *cobra.Command, p *kubeadm.Pods) error { return p.Guard() })},
	)
	return cmd
}
