package command

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/backup/bootstrap"
	"relevo.dev/relevo/agent/addons/backup/job"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// ExtendInit adds --restore to `relevo init`.
func ExtendInit(a *cli.App, cmd *cobra.Command, f *setup.Init) {
	cmd.Long += "\n\n" +
		"With --restore this host becomes the master of the cluster in a backup, at its virtual\n" +
		"IP or at --vip. It needs the control-plane binaries; units and settings are in the backup."
	backup := cmd.Flags().String("restore", "", "disaster recovery: recreate a lost cluster from this backup `file`")
	cmd.Flags().BoolVar(&f.Force, "force", false, "with --restore: continue after a failed check of this host, unless it finds another master")
	open := AddKeyFlag(a, cmd)
	create := cmd.RunE
	recreate := a.Changing(cmd, func(cmd *cobra.Command, _ []string) (cli.Result, error) {
		file, progress, err := open(*backup)
		if err != nil {
			return cli.Result{}, err
		}
		defer progress.End()
		return cli.Result{Changed: true}, cli.AsRoot(restoreInit(cmd.Context(), a, f, file))
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *backup == "" && f.Force {
			return errors.New("--force applies only to --restore: leave it out")
		}
		if *backup == "" {
			return create(cmd, args)
		}
		return recreate(cmd, args)
	}
}

// restoreInit brings the cluster of a backup back, and waits until its API works.
func restoreInit(ctx context.Context, a *cli.App, f *setup.Init, file *job.File) error {
	begin := a.Now()
	started, err := bootstrap.Restore(ctx, f, file, a.Env("SUDO_USER"))
	if err != nil || !started {
		return err
	}
	c := a.Client()
	if c.Err != nil {
		return c.Err
	}
	file.Progress.Step("starting the agent and the control plane")
	m, err := a.AwaitMaster(ctx, c, 2*time.Minute)
	if err != nil {
		return fmt.Errorf("the backup is in place, and the agent goes on trying: %w", err)
	}
	if f.Vip != "" {
		cli.AwaitVIPCertificate(ctx, f.Config)
	}
	a.PrintMaster(m, begin)
	f.Say("Old kubeconfigs, kubelets and tokens work at the virtual IP. To use an old candidate as a standby again, join it anew.\n" +
		"Accesses, logins of the web UI and nightly backups have to be set up again.\n")
	if err := cli.OfferKubeconfig(ctx, a, f); err != nil {
		return err
	}
	return cli.Welcome(ctx, a, f)
}
