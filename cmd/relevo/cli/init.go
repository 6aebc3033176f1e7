package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"relevo.dev/relevo/agent/addons/backup/bootstrap"
	"relevo.dev/relevo/agent/addons/backup/job"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/setup"
)

func newInitCommand(a *app) *cobra.Command {
	return initCommand(a, setup.NewInit())
}

func initCommand(a *app, f setup.Init) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create a cluster on this host",
		Long: "Create a cluster on this host. The command looks at the host (k3s, kubeadm, other units,\n" +
			"or no Kubernetes) and its network, tells whether the host can be the master, and proposes\n" +
			"a free virtual IP. It creates the cluster's certificate authority, this host's certificate\n" +
			"and the gossip key, writes a configuration if there is none, and starts the agent. A\n" +
			"running control plane is adopted and keeps running. If k3s needs other settings for the\n" +
			"virtual IP, they are shown, and written if you agree.\n\n" +
			"Run it on the current master. On a worker, and on a host whose control plane relevo cannot\n" +
			"manage, it needs --vote-only.\n\n" +
			"On a terminal it asks for what it cannot detect. Nothing that exists is overwritten.\n" +
			"On a member it changes nothing, and succeeds unless a flag contradicts the host.\n\n" +
			"If another cluster is announced on this network, you probably want to join that one. A\n" +
			"second cluster is created only if you confirm it, or with --another; --yes is not enough.\n\n" +
			"With --restore this host becomes the master of the cluster in a backup, at its virtual\n" +
			"IP or at --vip. It needs the control-plane binaries; units and settings are in the backup.",
		Args: cobra.NoArgs,
	}
	backup := cmd.Flags().String("restore", "", "disaster recovery: recreate a lost cluster from this backup `file`")
	cmd.Flags().BoolVar(&f.Force, "force", false, "with --restore: continue after a failed check of this host, unless it finds another master")
	open := addKeyFlag(a, cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		f.Out = cmd.OutOrStdout()
		if f.Config == config.DefaultPath { // else it is a trial that need not outlive a boot
			f.InMemory = setup.Here
		}
		if !f.Yes {
			f.In = interactive(cmd.InOrStdin())
		}
		if *backup == "" && f.Force {
			return errors.New("--force applies only to --restore: leave it out")
		}
		if *backup == "" {
			return asRoot(runInit(cmd.Context(), a, &f))
		}
		file, progress, err := open(*backup)
		if err != nil {
			return err
		}
		defer progress.End()
		return asRoot(restoreInit(cmd.Context(), a, &f, file))
	}
	cmd.Flags().StringVar(&f.Cluster, "cluster", "", "`name` of the cluster: a-z, 0-9 and - (default: from the configuration, or home)")
	cmd.Flags().StringVar(&f.Node, "node", "", "`name` of this host in the cluster (default: from the configuration, or the host name)")
	cmd.Flags().StringVar(&f.Vip, "vip", "", "virtual IP, the `address` that moves with the master, or none (default: a free one)")
	cmd.Flags().BoolVar(&f.VoteOnly, "vote-only", false, "this host only votes, and never runs the control plane")
	cmd.Flags().BoolVar(&f.Another, "another", false, "create a cluster even if there is one on this network")
	cmd.Flags().BoolVarP(&f.Yes, "yes", "y", false, "do not ask, and accept all proposals")
	cmd.Flags().BoolVar(&f.NoStart, "no-start", false, "do not start the agent")
	addPathFlags(cmd, &f.Paths, true)
	return cmd
}

// runInit creates the cluster, and offers what else a new master needs.
func runInit(ctx context.Context, a *app, f *setup.Init) error {
	if f.Repeated(ctx) {
		return nil
	}
	defer f.End()
	started, err := f.Run(ctx)
	if err != nil {
		return err
	}
	if offerEndpoint(ctx, a, f, started); !started {
		return nil
	}
	offerKubeconfig(ctx, a, f)
	return welcome(ctx, a, f)
}

// restoreInit brings the cluster of a backup back, and waits until its API works.
func restoreInit(ctx context.Context, a *app, f *setup.Init, file *job.File) error {
	begin := a.now()
	started, err := bootstrap.Restore(ctx, f, file, a.env("SUDO_USER"))
	if err != nil || !started {
		return err
	}
	c, err := a.client()
	if err != nil {
		return err
	}
	defer c.Close()
	file.Progress.Step("starting the agent and the control plane")
	m, err := (&masterWait{patience: 2 * time.Minute, flag: new(pflag.Flag)}).until(ctx, c.Status, 0, a.stderr)
	if err != nil {
		return fmt.Errorf("the backup is in place, and the agent goes on trying: %w", err)
	}
	if f.Vip != "" {
		awaitVIPCertificate(ctx, f.Config)
	}
	a.printMaster(m, begin)
	f.Say("Old kubeconfigs, kubelets and tokens work at the virtual IP. To use an old candidate as a standby again, join it anew.\n" +
		"Accesses, logins of the web UI and nightly backups have to be set up again.\n")
	offerKubeconfig(ctx, a, f)
	return welcome(ctx, a, f)
}

// welcome prints the status of the new cluster, and the command with which other hosts join.
func welcome(ctx context.Context, a *app, f *setup.Init) error {
	c, err := a.client()
	if err != nil {
		return err
	}
	defer c.Close()
	return f.Welcome(ctx, setup.Agent{Client: c, By: a.env("SUDO_USER")}, func(s api.Status) string {
		page := a.newPage()
		showStatus(page, s)
		return page.b.String()
	})
}
