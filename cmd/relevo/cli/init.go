package cli

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/setup"
)

func newInitCommand(a *App) *cobra.Command {
	return initCommand(a, setup.NewInit())
}

// initCommand returns `relevo init` for the given setup, which tests replace.
func initCommand(a *App, initializer setup.Init) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create a cluster on this host",
		Long: "Create a cluster on this host. The command detects k3s, kubeadm or other units, checks\n" +
			"whether the host can be the master, and proposes a free virtual IP. It creates the CA, this\n" +
			"host's certificate, the gossip key and a configuration, and starts the agent. A running\n" +
			"control plane is adopted and keeps running. If k3s needs other settings for the virtual IP,\n" +
			"they are shown, and written if you agree.\n\n" +
			"Run it on the current master. On a worker, and on a host whose control plane relevo cannot\n" +
			"manage, it needs --vote-only.\n\n" +
			"On a terminal it asks for what it cannot detect. Nothing that exists is overwritten.\n" +
			"On a member it changes nothing, and succeeds unless a flag contradicts the host.\n\n" +
			"If this network has a cluster already, you probably want to join it. A second one needs your\n" +
			"confirmation or --another; --yes is not enough.",
		Args: cobra.NoArgs,
	}
	cmd.PreRun = func(cmd *cobra.Command, _ []string) {
		initializer.Dialogue = a.Dialogue(cmd)
		initializer.NoToken = a.ForScript()
		if initializer.Config == config.DefaultPath { // Any other path is a trial, whose state need not survive a boot.
			initializer.InMemory = setup.Here
		}
	}
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, _ []string) (Result, error) {
		if initializer.Repeated(cmd.Context()) {
			return Result{}, nil
		}
		return Result{Changed: true}, AsRoot(runInit(cmd.Context(), a, &initializer))
	})
	cmd.Flags().StringVar(&initializer.Cluster, "cluster", "",
		"`name` of the cluster: a-z, 0-9 and - (default: from the configuration, or home)")
	cmd.Flags().StringVar(&initializer.Node, "node", "",
		"`name` of this host in the cluster (default: from the configuration, or the host name)")
	cmd.Flags().StringVar(&initializer.Vip, "vip", "", "virtual IP, the `address` that moves with the master, or none (default: a free one)")
	cmd.Flags().BoolVar(&initializer.VoteOnly, "vote-only", false, "this host only votes, and never runs the control plane")
	cmd.Flags().BoolVar(&initializer.Another, "another", false, "create a cluster even if there is one on this network")
	cmd.Flags().BoolP("yes", "y", false, "do not ask, and accept all proposals")
	cmd.Flags().BoolVar(&initializer.NoStart, "no-start", false, "do not start the agent")
	addPathFlags(cmd, &initializer.Paths, true)
	if a.Addons.Init != nil {
		a.Addons.Init(a, cmd, &initializer)
	}
	return cmd
}

// runInit creates the cluster, and then offers to point Kubernetes and the operator's kubeconfig at the virtual IP.
func runInit(ctx context.Context, a *App, initializer *setup.Init) error {
	defer initializer.End()
	started, err := initializer.Run(ctx)
	if err != nil {
		return err
	}
	if err := offerEndpoint(ctx, a, initializer, started); err != nil || !started {
		return err
	}
	if err := OfferKubeconfig(ctx, a, initializer); err != nil {
		return err
	}
	return Welcome(ctx, a, initializer)
}

// endAtQuestion returns the error that ends `relevo init` if err is that of an unanswered question, and otherwise nil.
// undone says what the question was about.
func endAtQuestion(err error, undone string) error {
	if !errors.Is(err, setup.ErrNoAnswer) {
		return nil
	}
	return setup.Unfinished(err, "the cluster was created, and its agent runs; "+undone+"; `sudo relevo token create` lets other hosts join")
}

// Welcome prints the status of the new cluster, and the command with which other hosts join.
func Welcome(ctx context.Context, a *App, initializer *setup.Init) error {
	c := a.Client()
	if c.Err != nil {
		return c.Err
	}
	return initializer.Welcome(ctx, setup.Agent{Client: c, By: a.Env("SUDO_USER")}, func(s api.Status) string {
		p := a.NewPrinter()
		ShowStatus(p, s)
		return p.String()
	})
}
