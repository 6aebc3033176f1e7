package command

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/poweroff"
	vipplan "relevo.dev/relevo/agent/addons/maintenance/renumber/plan"
	updateplan "relevo.dev/relevo/agent/addons/maintenance/update/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// stepTitles says what each step does.
var stepTitles = map[string]string{
	plan.Download: "get k3s", plan.Fetch: "copy k3s", plan.Reclaim: "free its Node", plan.Begin: "note its role", plan.Cgroup: "turn the memory cgroup on", plan.Program: "install program and images",
	plan.Units: "write units and settings", plan.Start: "start the server", plan.Candidate: "become a candidate", plan.Advertise: "restart the server",
	plan.Join: "set the agent up", plan.Node: "wait for its Node", plan.Copy: "copy the cluster's data", plan.Spread: "place Traefik and CoreDNS", plan.Switchover: "take over",
	plan.Promote: "give a host the keys", plan.EndToken: "end the token of init", plan.Finish: "tidy up", plan.Status: "check the cluster",
	plan.Resign: "stop being a candidate", plan.Uninstall: "remove k3s", plan.DeleteNode: "delete its Node", plan.Forget: "tidy up",
	updateplan.Fetch: "download packages", updateplan.Install: "install packages", updateplan.Reboot: "restart", updateplan.Renew: "renew certificates", updateplan.Check: "check it",
	poweroff.Copy: "copy applications and volumes", poweroff.Stop: "stop the control plane", poweroff.Prove: "compare the replica", poweroff.Off: "power off",
	vipplan.Defer: "store the address", vipplan.Write: "write the address", vipplan.Restart: "restart relevo", vipplan.Serve: "wait for the API", vipplan.Kubelet: "reconnect its Node", vipplan.Finish: "update kubeconfigs",
	updateplan.Backup: "have a backup written", updateplan.Replace: "replace k3s", updateplan.Rehearse: "try it on a copy", updateplan.Restart: "restart k3s",
}

func stepTitle(s api.JobStep) string { return cmp.Or(stepTitles[s.Name], s.Name) }

// jobCommand is a command that shows a plan, asks, and follows the job.
type jobCommand struct {
	*Proposal
	show  func(*cli.Printer, *api.Job)                                               // the plan
	pin   func(plan *api.Job)                                                        // fixes in the order what the plan has chosen; nil = nothing
	after func(ctx context.Context, a *cli.App, c *api.Client, p *cli.Printer) error // when all is done
}

func newJobCommand(a *cli.App, cmd *cobra.Command) *jobCommand {
	return &jobCommand{Proposal: NewProposal(a, cmd), show: showPlan}
}

func (j *jobCommand) run(cmd *cobra.Command, o api.Order) (cli.Result, error) {
	ctx := cmd.Context()
	c := j.Client()
	o.By, o.DryRun = j.Env("SUDO_USER"), true
	job, err := orderJob(ctx, c, o)
	if err != nil {
		return cli.Result{}, err
	}
	j.Show(func(p *cli.Printer) { j.show(p, job) })
	if !j.ForScript() && !j.DryRun && slices.ContainsFunc(job.Steps, func(s api.JobStep) bool { return s.Name == updateplan.Reboot }) {
		fmt.Fprint(j.Stdout, "If this host restarts, the work goes on without this command, and `relevo update status` shows it.\n\n")
	}
	switch {
	case len(job.Obstacles) > 0 || j.DryRun:
		return resultOf(job), j.NotBegun(job.Obstacles)
	case len(job.Steps) > 0:
		if err := j.Agreed(cmd, job.Verb == api.VerbDeployUndo); err != nil {
			return cli.Result{}, err
		}
		if o.DryRun, o.Digest = false, job.Digest; j.pin != nil {
			j.pin(job)
		}
		if job, err = orderJob(ctx, c, o); err == nil {
			job, err = j.follow(ctx, c, job)
		}
		if err != nil {
			return cli.Result{}, err
		}
	default:
		j.SayUnchanged()
	}
	return resultOf(job), j.showOutcome(ctx, c, job)
}

// resultOf returns a job, or its plan, as the result of a command.
func resultOf(job *api.Job) cli.Result {
	return cli.Result{Changed: len(job.Steps) > 0 && len(job.Obstacles) == 0, Details: job}
}

func orderJob(ctx context.Context, c *api.Client, o api.Order) (*api.Job, error) {
	done, err := OrderPlanned(ctx, c, o)
	return done.Job, err
}

// maxLive boards fit on any terminal, so their lines can be drawn in place.
const maxLive = 20

// follow shows the progress until the job has ended: in place on a terminal, else a line for each step.
func (j *jobCommand) follow(ctx context.Context, c *api.Client, job *api.Job) (*api.Job, error) {
	lines, told := 0, map[int]bool{}
	for heard := j.Now(); ; {
		if j.OnTerminal() && !j.ForScript() && len(job.Boards) <= maxLive {
			p := j.NewPrinter()
			showProgress(p, job)
			// Without wrapping, each line is one row of the terminal.
			fmt.Fprint(j.Stdout, strings.Repeat("\x1b[A", lines), "\r\x1b[J\x1b[?7l", p.String(), "\x1b[?7h")
			lines = strings.Count(p.String(), "\n")
		} else {
			for i, s := range job.Steps {
				if s.State != api.JobPlanned && !told[i] {
					told[i] = true
					fmt.Fprintf(j.Stderr, "%s: %s …\n", sanitize.Printable(s.Node), sanitize.Printable(stepTitle(s)))
				}
			}
		}
		if job.State != api.JobRunning {
			return job, nil
		}
		if !wait.For(ctx, time.Second/2) {
			return nil, fmt.Errorf("the work goes on without this command: `relevo %s status --watch` shows it, and `sudo relevo %[1]s stop` ends it", job.Command())
		}
		now, err := c.Job(ctx)
		if err == nil && now.Job != nil && now.Job.ID == job.ID {
			job, heard = now.Job, j.Now()
		} else if j.Now().Sub(heard) > AgentPatience {
			return nil, fmt.Errorf("%s has not told of the job for %v: see `relevo %s status`, and `journalctl -u relevo` there", job.Leader, AgentPatience, job.Command())
		}
	}
}

func (j *jobCommand) showOutcome(ctx context.Context, c *api.Client, job *api.Job) error {
	p := j.NewPrinter()
	if job.State == api.JobFailed {
		return fmt.Errorf("%s\nWhat is done stays: type the same command again to go on", job.Error)
	}
	if job.State = api.JobDone; len(job.Steps) > 0 {
		showEnd(p, job)
	}
	for _, s := range job.Steps {
		if len(s.Warnings) > 0 {
			j.Code, job.Warnings = cli.ExitDegraded, append(job.Warnings, s.Warnings...)
		}
	}
	if j.after != nil {
		if s, err := c.Status(ctx); err == nil && len(job.Steps) > 0 {
			p.Line()
			cli.ShowStatus(p, s)
		}
		p.Line()
		if err := j.after(ctx, j.App, c, p); err != nil {
			j.Code = cli.ExitDegraded
			fmt.Fprintf(j.Stderr, "relevo: no kubeconfig was written: %s; `%s` on the master writes one\n", sanitize.Printable(err.Error()), cli.KubeconfigCommand)
		}
	}
	j.Show(func(out *cli.Printer) { out.Append(p) })
	return nil
}

func showPlan(p *cli.Printer, job *api.Job) {
	var rows [][]cli.Span
	for _, b := range job.Boards {
		change := cli.Span{Colour: cli.Faint, Text: "no"}
		if len(job.Obstacles) > 0 {
			change.Text = "-"
		} else if b.Promoted || slices.ContainsFunc(job.StepsOf(b.Node), func(s api.JobStep) bool { return s.Name == plan.Program || s.Name == plan.Resign }) {
			change = cli.Span{Text: "yes"}
		}
		rows = append(rows, []cli.Span{{Colour: cli.Bold, Text: b.Node}, {Text: string(b.Role)}, change, {Text: b.Why}})
	}
	if len(rows) > 0 {
		p.Table([]string{"HOST", "ROLE", "CHANGES", "WHY"}, rows)
		p.Line()
	}
	if job.From != "" {
		p.Text("k3s         %s, from %s", job.Version, job.From)
	} else if job.Version != "" {
		p.Text("k3s         %s", job.Version)
	}
	if job.PodNetwork != "" {
		p.Text("Networks    pods %s, services %s", job.PodNetwork, job.ServiceNetwork)
	}
	if job.VIP != "" {
		p.Text("Virtual IP  %s; keep it out of the addresses that the router gives away", job.VIP)
		p.Line()
	}
	showRemarks(p, job)
}

// showRemarks writes what a person should know before a job.
func showRemarks(p *cli.Printer, job *api.Job) {
	before := p.Len()
	for _, b := range job.Boards {
		for _, text := range b.Goes {
			p.Line(cli.Span{Colour: cli.Red, Text: "Goes from " + b.Node + ": "}, cli.Span{Text: text})
		}
		for _, text := range b.Warnings {
			p.Line(cli.Span{Colour: cli.Yellow, Text: b.Node + ": "}, cli.Span{Text: text})
		}
	}
	for _, text := range job.Warnings {
		p.Line(cli.Span{Colour: cli.Yellow, Text: "Note: "}, cli.Span{Text: text})
	}
	for _, text := range job.Obstacles {
		p.Line(cli.Span{Colour: cli.Red, Text: "Not possible: "}, cli.Span{Text: text})
	}
	switch isEmpty := len(job.Obstacles) == 0 && len(job.Steps) == 0; {
	case isEmpty && slices.ContainsFunc(job.Boards, func(b api.JobBoard) bool { return b.Silent }):
		p.Text("The hosts that answer need no change. Switch the others on, and type this again.")
	case isEmpty:
		p.Text("Nothing is missing.")
	case p.Len() > before:
		p.Line()
	}
}

// showProgress writes a line for each board that has steps.
func showProgress(p *cli.Printer, job *api.Job) {
	var rows [][]cli.Span
	for _, b := range job.Boards {
		steps := job.StepsOf(b.Node)
		next := slices.IndexFunc(steps, func(s api.JobStep) bool { return s.State != api.JobDone })
		done, now := next, cli.Span{Colour: cli.Faint, Text: "waits"}
		switch {
		case len(steps) == 0:
			continue
		case next < 0:
			done, now = len(steps), cli.Span{Colour: cli.Green, Text: "done"}
		case steps[next].State == api.JobFailed:
			now = cli.Span{Colour: cli.Red, Text: "failed: " + stepTitle(steps[next])}
		case steps[next].State == api.JobRunning:
			now = cli.Span{Text: describeStep(steps[next])}
		}
		bar := strings.Repeat("#", 10*done/len(steps)) + strings.Repeat("-", 10-10*done/len(steps))
		rows = append(rows, []cli.Span{{Colour: cli.Bold, Text: b.Node}, {Text: string(b.Role)}, {Text: "[" + bar + "]"}, now})
	}
	p.Table([]string{"HOST", "ROLE", "STEPS", "NOW"}, rows)
}

func describeStep(s api.JobStep) string {
	text := stepTitle(s)
	if s.Note != "" {
		text += ": " + s.Note
	}
	if s.Total > 0 {
		text += fmt.Sprintf(", %d %% of %s", min(100, 100*s.Bytes/s.Total), cli.Size(float64(s.Total)))
	}
	return text
}

func showEnd(p *cli.Printer, job *api.Job) {
	switch p.Line(); job.State {
	case api.JobDone:
		p.Text("Done in %s.", cli.Duration(job.Ended.Sub(job.Started)))
	case api.JobFailed:
		p.Line(cli.Span{Colour: cli.Red, Text: "Failed: "}, cli.Span{Text: job.Error})
		p.Text("What is done stays: type the same command again to go on.")
	}
	for _, s := range job.Steps {
		for _, text := range s.Warnings {
			p.Line(cli.Span{Colour: cli.Yellow, Text: "Warning: "}, cli.Span{Text: text})
		}
	}
}
