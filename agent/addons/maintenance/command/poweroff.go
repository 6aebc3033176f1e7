package command

import (
	"errors"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// NewPoweroffCommand returns `relevo poweroff`.
func NewPoweroffCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{Use: "poweroff", Short: "Shut all hosts down, with equal replicas", Args: cobra.NoArgs,
		Long: "Copy applications and protected volumes, stop the control plane, compare each replica with its\n" +
			"datastore, and power off all hosts, this one last. The cluster then starts again even if any one\nhost does not.\n" +
			"\n" +
			"For a UPS, add --yes. The command returns within three minutes. Nothing stops it: no unreachable host,\n" +
			"failed comparison, running job or shutdown inhibitor. Exit code 3 means a warning or a failed step."}
	all := cmd.Flags().Bool("all", false, "power off every host; required")
	j := newJobCommand(a, cmd)
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, _ []string) (cli.Result, error) {
		if !*all {
			return cli.Result{}, errors.New("nothing was changed: `sudo relevo poweroff --all` shuts down the whole cluster, and `sudo poweroff` only this host")
		}
		return powerOff(cmd, j)
	})
	return cmd
}

func powerOff(cmd *cobra.Command, j *jobCommand) (cli.Result, error) {
	c := j.Client()
	req := api.Order{Verb: api.VerbPoweroff, By: j.Env("SUDO_USER"), DryRun: true}
	if j.DryRun || !j.yes { // a UPS has no time for a plan that nobody reads
		plan, err := orderJob(cmd.Context(), c, req)
		if err != nil {
			return cli.Result{}, err
		}
		j.Show(func(p *cli.Printer) { showStepOrder(p, plan) })
		if j.DryRun {
			return resultOf(plan), nil
		}
		if err := j.Agreed(cmd, false); err != nil {
			return cli.Result{}, err
		}
	}
	req.DryRun = false
	job, err := orderJob(cmd.Context(), c, req)
	if err != nil {
		return cli.Result{}, err
	}
	if job.State != api.JobDone || len(job.Warnings) > 0 {
		j.Code = cli.ExitDegraded
	}
	j.Show(func(p *cli.Printer) { showPoweroff(p, job) })
	return cli.Result{Changed: true, Details: job}, nil
}

func showPoweroff(p *cli.Printer, job *api.Job) {
	var rows [][]cli.Span
	for _, s := range job.Steps {
		result := cli.Span{Colour: cli.Green, Text: s.Note}
		if s.State != api.JobDone {
			result = cli.Span{Colour: cli.Red, Text: "failed: " + s.Note}
		}
		rows = append(rows, []cli.Span{{Colour: cli.Bold, Text: s.Node}, {Text: stepTitle(s)}, result})
	}
	p.Table([]string{"HOST", "STEP", "RESULT"}, rows)
	p.Line()
	showRemarks(p, job)
	if job.State != api.JobDone {
		p.Text("Run `sudo poweroff` on any host that stays on. To start the cluster, switch the master on first.")
		return
	}
	p.Text("Leave the power on until the hosts have halted. To start the cluster, switch them on in any order.")
}
