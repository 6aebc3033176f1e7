package command

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube/kubeconfig"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// NewDeployCommand returns `relevo deploy`.
func NewDeployCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{Use: "deploy", Short: "Install k3s on the members, with standbys"}
	cmd.AddCommand(newDeployK3sCommand(a), newJobStatusCommand(a, "deploy", "deployment"), newJobStopCommand(a, "deployment"), newDeployUndoCommand(a))
	return cmd
}

func newDeployK3sCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "k3s",
		Short: "Install k3s on all members, or add what a k3s cluster lacks",
		Long: "Install a highly available k3s on all members: a master, standbys and workers, with a\n" +
			"virtual IP. The command shows its plan, asks once, and tests the result with a switchover\n" +
			"and back. Run it on one host, which downloads and distributes k3s. The deployment\n" +
			"continues after Ctrl-C.\n\n" +
			"Run it again after an error or to add a new member: it changes only what is missing. An\n" +
			"existing k3s cluster gets standbys, and is never overwritten or upgraded.\n\n" +
			"For an air-gapped install, use --download-to on any machine, then --from. A host with\n" +
			"cluster-wide settings in /etc/rancher/k3s/config.yaml becomes the master.\n\n" +
			"Exit code 3: finished with warnings or, with --dry-run, would be refused.",
		Args: cobra.NoArgs,
	}
	var spec api.DeploySpec
	f := cmd.Flags()
	f.StringVar(&spec.Version, "version", "", "`version` of k3s, such as 1.36.3, or a channel (default: the cluster's, or stable)")
	f.StringVar(&spec.From, "from", "", "`directory` or mirror URL with the k3s release files (default: its releases)")
	f.StringVar(&spec.VIP, "vip", "", "virtual IP, the `address` that moves with the master (default: a free one)")
	f.StringVar(&spec.Master, "master", "", "`node` that becomes the first master")
	f.StringSliceVar(&spec.Standbys, "standby", nil, "`names` of the hosts that become standbys (default: the best two)")
	f.StringSliceVar(&spec.Workers, "worker", nil, "`names` of hosts that only run pods")
	f.StringSliceVar(&spec.Voters, "voter", nil, "`names` of hosts that get no k3s")
	f.BoolVar(&spec.NoSwitchover, "no-switchover", false, "skip the final test, which interrupts the API twice for a few seconds")
	spread := f.Bool("spread", false, "run Traefik and CoreDNS on every candidate; --spread=false undoes it (default: as before, or true)")
	to := f.String("download-to", "", "only download k3s into this `directory`, for --from")
	arches := f.StringSlice("arch", []string{"arm64", "armhf", "amd64"}, "with --download-to: the `architectures`")
	j := newJobCommand(a, cmd)
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, _ []string) (_ cli.Result, err error) {
		if spec.K3sSource, err = k3sSource(a, spec.K3sSource); err != nil {
			return cli.Result{}, err
		}
		spec.Version = release.Wanted(spec.Version, a.Env)
		if *to != "" {
			if j.DryRun {
				return cli.Result{}, errors.New("--download-to changes no host, and has no dry run: leave --dry-run out")
			}
			before := fileSizes(*to)
			err := downloadTo(cmd.Context(), a, spec, *to, *arches)
			return cli.Result{Changed: !maps.Equal(before, fileSizes(*to))}, cli.AsRoot(err)
		}
		if f.Changed("arch") {
			return cli.Result{}, errors.New("the hosts tell their architectures themselves: leave --arch out, or add --download-to")
		}
		if f.Changed("spread") {
			spec.Spread = spread
		}
		j.pin = func(plan *api.Job) { // so that a channel is resolved once
			if spec.VIP = plan.VIP; plan.From != "" {
				spec.Version = plan.Version
			}
		}
		j.after = writeUserKubeconfig
		return j.run(cmd, api.Order{Verb: api.VerbDeploy, Deploy: &spec})
	})
	return cmd
}

// k3sSource adds what the person's environment and directory say.
func k3sSource(a *cli.App, s api.K3sSource) (_ api.K3sSource, err error) {
	for _, warning := range release.Unsupported(a.Env) {
		fmt.Fprintln(a.Stderr, "warning:", warning)
	}
	s = release.FromEnvironment(s, a.Env)
	if scheme, _, found := strings.Cut(s.From, "://"); found && scheme != "file" && !release.IsURL(s.From) {
		return s, fmt.Errorf("mirrors at %s:// are not supported: give --from an http or https URL, or a directory", scheme)
	}
	if s.From != "" && !release.IsURL(s.From) && a.Context == "" {
		s.From, err = filepath.Abs(strings.TrimPrefix(s.From, "file://"))
	}
	return s, err
}

// fileSizes returns the size of each file in the directories of the releases in dir, by its path.
func fileSizes(dir string) map[string]int64 {
	sizes := map[string]int64{}
	files := os.DirFS(dir)
	paths, _ := fs.Glob(files, "*/*") // The pattern is valid.
	for _, path := range paths {
		if info, err := fs.Stat(files, path); err == nil {
			sizes[path] = info.Size()
		}
	}
	return sizes
}

func downloadTo(ctx context.Context, a *cli.App, spec api.DeploySpec, folder string, names []string) error {
	for _, name := range names {
		if release.ArchOf(name) == "" {
			return fmt.Errorf("there is no k3s for %q: give --arch arm64, armhf or amd64", name)
		}
	}
	src, version, err := release.Find(ctx, spec.K3sSource, spec.Version)
	if err != nil {
		return err
	}
	p := a.NewProgress()
	defer p.End()
	for _, name := range names {
		if err := release.Fetch(ctx, src, release.ArchOf(name), filepath.Join(folder, version), p); err != nil {
			return fmt.Errorf("%w; the same command goes on from there", err)
		}
	}
	p.End()
	fmt.Fprintf(a.Stdout, "%s has k3s %s for %s, with the right checksums.\nOn the host with this folder: `sudo relevo deploy k3s --from FOLDER`\n", folder, version, strings.Join(names, ", "))
	return nil
}

func newDeployUndoCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "undo NODE",
		Short: "Roll back the deployment on one host",
		Long: "Roll back `relevo deploy k3s` on one host. The command lists the data that it would\n" +
			"delete, and asks. The host remains a member. A k3s that predates the deployment remains as\n" +
			"a worker. The master must go last, which destroys the Kubernetes cluster.",
		Args: cobra.ExactArgs(1),
	}
	j := newJobCommand(a, cmd)
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (cli.Result, error) {
		return j.run(cmd, api.Order{Verb: api.VerbDeployUndo, To: args[0]})
	})
	return cmd
}

// newJobStatusCommand shows the job of another command only while that runs, and so keeps its own from beginning.
func newJobStatusCommand(a *cli.App, command, what string) *cobra.Command {
	return cli.QueryCommand[api.Jobs]{
		Use: "status", Short: "Show the progress of the last " + what,
		Long: "Show the progress of the last " + what + ", on any member. Exit code 3 means that it has failed.",
		Ask: func(ctx context.Context, c *api.Client, _ []string) (api.Jobs, error) {
			v, err := c.Job(ctx)
			if v.Job != nil && v.Job.State != api.JobRunning && v.Job.Command() != command {
				v.Job = nil
			}
			return v, err
		},
		Show: func(p *cli.Printer, v api.Jobs, _ []string) {
			if v.Job == nil {
				p.Text("No %s runs, and the last job was none. `relevo history --audit` lists earlier ones.", what)
			} else {
				p.Text("%s has begun %s %s ago, which %s leads.", v.Job.By, v.Job.Name(), p.Since(v.Job.Started), v.Job.Leader)
				p.Line()
				showProgress(p, v.Job)
				showEnd(p, v.Job)
			}
			if len(v.Failed) > 0 {
				p.Text("Unreachable, and may have a newer job: %s.", strings.Join(v.Failed, ", "))
			}
		},
		Degraded: func(v api.Jobs) bool { return v.Job != nil && v.Job.State == api.JobFailed },
	}.Command(a)
}

func newJobStopCommand(a *cli.App, what string) *cobra.Command {
	cmd := &cobra.Command{
		Use: "stop", Short: "Stop the running " + what, Args: cobra.NoArgs,
		Long: "Stop the running " + what + ". Nothing is rolled back; repeat the original command to resume.",
	}
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, _ []string) (cli.Result, error) {
		return a.ShowDone(a.SendRequest(cmd.Context(), api.Order{Verb: api.VerbJobStop}))
	})
	return cmd
}

// NewStepCommand returns the command of relevo-step@.service.
func NewStepCommand(a *cli.App, steps func() map[string]step.Step) *cobra.Command {
	var late bool
	cmd := &cobra.Command{Use: "step ID", Hidden: true, Args: cobra.ExactArgs(1), Short: "Carry out a step of a job; systemd starts it",
		RunE: func(cmd *cobra.Command, args []string) error {
			list := steps()
			if late {
				step.OnlyLate(list)
			}
			if err := step.Run(cmd.Context(), step.Dir, args[0], list, a.Stdout); err != nil {
				return fmt.Errorf("the agent has systemd start this command for `relevo deploy` and `relevo app`, it is not for use by hand: %w", err)
			}
			return nil
		}}
	cmd.Flags().BoolVar(&late, "late", false, "the host is shutting down")
	return cmd
}

// writeUserKubeconfig writes an administrator's kubeconfig for the person behind sudo. A file that is there stays.
func writeUserKubeconfig(ctx context.Context, a *cli.App, c *api.Client, p *cli.Printer) error {
	people := kubeconfig.Owners(a.Env("SUDO_USER"))
	if a.Context != "" || len(people) == 0 {
		p.Text("For kubectl, type `sudo relevo kubernetes config` on the master or a standby.")
		return nil
	}
	s, err := c.Status(ctx)
	if err != nil {
		return err
	}
	k, err := c.K3sKeys(ctx, api.ForAdmin)
	if err != nil {
		return err
	}
	text, err := cli.KubeAdmin{Scheme: "https", At: k.At, CA: k.CA, Cert: k.Cert, Key: k.Key}.Kubeconfig(s.Cluster)
	if err != nil {
		return err
	}
	var path string
	err = people[0].Do(func() (err error) {
		path, err = kubeconfig.Install(filepath.Join(people[0].Home, ".kube"), s.Cluster, text)
		return err
	})
	if err == nil {
		p.Text("%s is a kubeconfig for https://%s. The kubectl of k3s reads it, without sudo, after:", path, k.At)
		p.Line()
		p.Text("  echo 'export KUBECONFIG=%s' >>~/.profile; . ~/.profile", path)
	}
	return err
}
