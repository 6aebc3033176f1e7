package cli

import (
	"cmp"
	"context"
	"errors"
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
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// stepTitles says what each step does.
var stepTitles = map[string]string{
	plan.Download: "get k3s", plan.Fetch: "copy k3s", plan.Reclaim: "free its Node", plan.Begin: "note its role", plan.Cgroup: "turn the memory cgroup on", plan.Program: "install program and images",
	plan.Units: "write units and settings", plan.Start: "start the server", plan.Candidate: "become a candidate", plan.Advertise: "restart the server",
	plan.Join: "set the agent up", plan.Node: "wait for its Node", plan.Copy: "copy the cluster's data", plan.DNS: "run CoreDNS twice", plan.Switchover: "take over",
	plan.Finish: "tidy up", plan.Status: "check the cluster",
	plan.Resign: "stop being a candidate", plan.Uninstall: "remove k3s", plan.DeleteNode: "delete its Node", plan.Forget: "tidy up",
	updateplan.Fetch: "download packages", updateplan.Install: "install packages", updateplan.Reboot: "restart", updateplan.Renew: "renew certificates", updateplan.Check: "check it",
	poweroff.Copy: "copy applications and volumes", poweroff.Stop: "stop the control plane", poweroff.Prove: "compare the replica", poweroff.Off: "power off",
	vipplan.Defer: "store the address", vipplan.Write: "write the address", vipplan.Restart: "restart relevo", vipplan.Serve: "wait for the API", vipplan.Kubelet: "reconnect its Node", vipplan.Finish: "update kubeconfigs",
	updateplan.Backup: "have a backup written", updateplan.Replace: "replace k3s", updateplan.Rehearse: "try it on a copy", updateplan.Restart: "restart k3s",
}

func title(s api.JobStep) string { return cmp.Or(stepTitles[s.Name], s.Name) }

// jobCommand is a command that shows a plan, asks, and follows the job.
type jobCommand struct {
	*app
	dryRun, yes bool
	out         format
	show        func(*page, *api.Job)                                           // the plan
	pin         func(plan *api.Job)                                             // fixes in the order what the plan has chosen; nil = nothing
	after       func(ctx context.Context, a *app, c *api.Client, p *page) error // when all is done
	send        func(c *api.Client, plan *api.AppPlan) error                    // brings the board what the order needs, when the plan is agreed on
}

func addJobFlags(a *app, cmd *cobra.Command) *jobCommand {
	j := &jobCommand{app: a, out: formatTable, show: showPlan}
	cmd.Flags().BoolVar(&j.dryRun, "dry-run", false, "show the plan, and change nothing")
	cmd.Flags().BoolVarP(&j.yes, "yes", "y", false, "do not ask")
	cmd.Flags().VarP(&j.out, "output", "o", "table, json or yaml")
	return j
}

func (j *jobCommand) run(cmd *cobra.Command, o api.Order) error {
	ctx := cmd.Context()
	c, err := j.client()
	if err != nil {
		return err
	}
	defer c.Close()
	o.By, o.DryRun = j.env("SUDO_USER"), true
	job, err := orderJob(ctx, c, o)
	if err != nil {
		return err
	}
	if j.out == formatTable || j.dryRun || len(job.Obstacles) > 0 {
		if err := j.print(j.out, job, func(p *page) { j.show(p, job) }); err != nil {
			return err
		}
	}
	if j.out == formatTable && !j.dryRun && slices.ContainsFunc(job.Steps, func(s api.JobStep) bool { return s.Name == updateplan.Reboot }) {
		fmt.Fprint(j.stdout, "If this host restarts, the work goes on without this command, and `relevo update status` shows it.\n\n")
	}
	switch {
	case len(job.Obstacles) > 0 || j.dryRun:
		return j.notBegun(job.Obstacles)
	case len(job.Steps) > 0:
		if err := j.agreed(cmd, job.Verb == api.VerbDeployUndo); err != nil {
			return err
		}
		if o.DryRun, o.Digest = false, job.Digest; j.pin != nil {
			j.pin(job)
		}
		if job, err = orderJob(ctx, c, o); err == nil {
			job, err = j.follow(ctx, c, job)
		}
		if err != nil {
			return err
		}
	}
	return j.end(ctx, c, job)
}

// notBegun ends a command that has only shown its plan.
func (j *jobCommand) notBegun(obstacles []string) error {
	if len(obstacles) > 0 && !j.dryRun {
		return errors.New("nothing was changed: correct that, and type the command again")
	}
	if len(obstacles) > 0 {
		j.code = exitDegraded
	}
	return nil
}

// orderPlanned gives an order that answers with a plan.
func orderPlanned(ctx context.Context, c *api.Client, o api.Order) (api.Done, error) {
	done, err := c.Do(ctx, o)
	if api.FailureOf(err) == api.FailureUnsupported || err == nil && done.Job == nil && done.App == nil {
		err = errors.New("the agent of this host is too old for this: upgrade relevo here, or run `sudo systemctl restart relevo`")
	}
	return done, err
}

func orderJob(ctx context.Context, c *api.Client, o api.Order) (*api.Job, error) {
	done, err := orderPlanned(ctx, c, o)
	return done.Job, err
}

// agreed asks, and returns an error unless the answer is yes. If something is lost, the proposal is no.
func (j *jobCommand) agreed(cmd *cobra.Command, loses bool) error {
	d := setup.Dialogue{Yes: j.yes, Out: j.stdout}
	if j.out == formatTable {
		d.In = interactive(cmd.InOrStdin())
	}
	ask, question := d.Agreed, "Go ahead"
	if loses {
		ask, question = d.Insisted, "Go ahead, and lose that"
	}
	if yes, err := ask(question); err != nil || !yes {
		return cmp.Or(err, errors.New("nothing was changed: run the command again to see the plan, or with --help for other choices"))
	}
	return nil
}

// agentPatience is how long the agent may be away. It restarts when its board becomes a candidate.
const agentPatience = 3 * time.Minute

// maxLive boards fit on any terminal, so their lines can be drawn in place.
const maxLive = 20

// follow shows the progress until the job has ended: in place on a terminal, else a line for each step.
func (j *jobCommand) follow(ctx context.Context, c *api.Client, job *api.Job) (*api.Job, error) {
	lines, told := 0, map[int]bool{}
	for heard := j.now(); ; {
		if j.screen != nil && j.out == formatTable && len(job.Boards) <= maxLive {
			p := j.newPage()
			showProgress(p, job)
			// Without wrapping, each line is one row of the terminal.
			fmt.Fprint(j.stdout, strings.Repeat("\x1b[A", lines), "\r\x1b[J\x1b[?7l", p.b.String(), "\x1b[?7h")
			lines = strings.Count(p.b.String(), "\n")
		} else {
			for i, s := range job.Steps {
				if s.State != api.JobPlanned && !told[i] {
					told[i] = true
					fmt.Fprintf(j.stderr, "%s: %s …\n", sanitize.Printable(s.Node), sanitize.Printable(title(s)))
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
			job, heard = now.Job, j.now()
		} else if j.now().Sub(heard) > agentPatience {
			return nil, fmt.Errorf("%s has not told of the job for %v: see `relevo %s status`, and `journalctl -u relevo` there", job.Leader, agentPatience, job.Command())
		}
	}
}

func (j *jobCommand) end(ctx context.Context, c *api.Client, job *api.Job) error {
	p := j.newPage()
	if job.State == api.JobFailed {
		if j.out != formatTable {
			_ = j.print(j.out, job, nil) // the failure matters more
		}
		return fmt.Errorf("%s\nWhat is done stays: type the same command again to go on", job.Error)
	}
	if job.State = api.JobDone; len(job.Steps) > 0 {
		showEnd(p, job)
	}
	for _, s := range job.Steps {
		if len(s.Warnings) > 0 {
			j.code, job.Warnings = exitDegraded, append(job.Warnings, s.Warnings...)
		}
	}
	if j.after != nil {
		if s, err := c.Status(ctx); err == nil && len(job.Steps) > 0 {
			p.line()
			showStatus(p, s)
		}
		p.line()
		if err := j.after(ctx, j.app, c, p); err != nil {
			j.code = exitDegraded
			fmt.Fprintf(j.stderr, "relevo: no kubeconfig was written: %s; `%s` on the master writes one\n", sanitize.Printable(err.Error()), newKubeconfig)
		}
	}
	return j.print(j.out, job, func(out *page) { out.b.WriteString(p.b.String()) })
}

func showPlan(p *page, job *api.Job) {
	var rows [][]span
	for _, b := range job.Boards {
		change := span{faint, "no"}
		if len(job.Obstacles) > 0 {
			change.text = "-"
		} else if slices.ContainsFunc(job.StepsOf(b.Node), func(s api.JobStep) bool { return s.Name == plan.Program || s.Name == plan.Resign }) {
			change = span{text: "yes"}
		}
		rows = append(rows, []span{{bold, b.Node}, {text: string(b.Role)}, change, {text: b.Why}})
	}
	if len(rows) > 0 {
		p.table([]string{"HOST", "ROLE", "CHANGES", "WHY"}, rows)
		p.line()
	}
	if job.From != "" {
		p.text("k3s         %s, from %s", job.Version, job.From)
	} else if job.Version != "" {
		p.text("k3s         %s", job.Version)
	}
	if job.PodNetwork != "" {
		p.text("Networks    pods %s, services %s", job.PodNetwork, job.ServiceNetwork)
	}
	if job.VIP != "" {
		p.text("Virtual IP  %s; keep it out of the addresses that the router gives away", job.VIP)
		p.line()
	}
	showRemarks(p, job)
}

// showRemarks writes what a person should know before a job.
func showRemarks(p *page, job *api.Job) {
	before := p.b.Len()
	for _, b := range job.Boards {
		for _, text := range b.Goes {
			p.line(span{red, "Goes from " + b.Node + ": "}, span{text: text})
		}
		for _, text := range b.Warnings {
			p.line(span{yellow, b.Node + ": "}, span{text: text})
		}
	}
	for _, text := range job.Warnings {
		p.line(span{yellow, "Note: "}, span{text: text})
	}
	for _, text := range job.Obstacles {
		p.line(span{red, "Not possible: "}, span{text: text})
	}
	if len(job.Obstacles) == 0 && len(job.Steps) == 0 {
		p.text("Nothing is missing.")
	} else if p.b.Len() > before {
		p.line()
	}
}

// showProgress writes a line for each board that has steps.
func showProgress(p *page, job *api.Job) {
	var rows [][]span
	for _, b := range job.Boards {
		steps := job.StepsOf(b.Node)
		next := slices.IndexFunc(steps, func(s api.JobStep) bool { return s.State != api.JobDone })
		done, now := next, span{faint, "waits"}
		switch {
		case len(steps) == 0:
			continue
		case next < 0:
			done, now = len(steps), span{green, "done"}
		case steps[next].State == api.JobFailed:
			now = span{red, "failed: " + title(steps[next])}
		case steps[next].State == api.JobRunning:
			now = span{text: describeStep(steps[next])}
		}
		bar := strings.Repeat("#", 10*done/len(steps)) + strings.Repeat("-", 10-10*done/len(steps))
		rows = append(rows, []span{{bold, b.Node}, {text: string(b.Role)}, {text: "[" + bar + "]"}, now})
	}
	p.table([]string{"HOST", "ROLE", "STEPS", "NOW"}, rows)
}

func describeStep(s api.JobStep) string {
	text := title(s)
	if s.Note != "" {
		text += ": " + s.Note
	}
	if s.Total > 0 {
		text += fmt.Sprintf(", %d %% of %s", min(100, 100*s.Bytes/s.Total), size(float64(s.Total)))
	}
	return text
}

func showEnd(p *page, job *api.Job) {
	switch p.line(); job.State {
	case api.JobDone:
		p.text("Done in %s.", human(job.Ended.Sub(job.Started)))
	case api.JobFailed:
		p.line(span{red, "Failed: "}, span{text: job.Error})
		p.text("What is done stays: type the same command again to go on.")
	}
	for _, s := range job.Steps {
		for _, text := range s.Warnings {
			p.line(span{yellow, "Warning: "}, span{text: text})
		}
	}
}
