package command

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
	updateplan "relevo.dev/relevo/agent/addons/maintenance/update/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
)

func addEvictFlag(cmd *cobra.Command) *time.Duration {
	return cmd.Flags().Duration("evict-limit", 5*time.Minute, "maximum `time` to wait for a drain, or for a shutdown inhibitor")
}

func addNoMoveFlag(cmd *cobra.Command) *bool {
	return cmd.Flags().Bool("no-move", false, "leave protected services on a host that reboots; they are down until it is back")
}

// NewUpdateCommand returns `relevo update`.
func NewUpdateCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{Use: "update", Short: "Show pending OS updates; --apply installs them, one host at a time", Args: cobra.NoArgs,
		Long: "Show each host's pending apt upgrades, whether it needs a reboot, its k3s version, and when its\n" +
			"k3s certificates expire.\n" +
			"\n" +
			"--apply starts a rolling update. All hosts download first. Then one host at a time installs, is\n" +
			"drained and rebooted if a package requires it, and renews certificates that expire soon. The master\n" +
			"goes last, after a switchover. The update stops at a host that does not recover; run it again to\n" +
			"continue. A fault that existed before, such as a dead apt source, is reported and skipped."}
	apply, evict, j := cmd.Flags().Bool("apply", false, "install the updates"), addEvictFlag(cmd), newJobCommand(a, cmd)
	noMove := addNoMoveFlag(cmd)
	cmd.AddCommand(newJobStatusCommand(a, "update", "update"), newJobStopCommand(a, "update"))
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, _ []string) (cli.Result, error) {
		o := api.Order{Verb: api.VerbUpdate, Update: &api.UpdateSpec{Evict: evict.Seconds(), NoMove: *noMove}}
		if !*apply {
			o.Verb, j.DryRun = api.VerbUpdates, true
		}
		j.show = func(p *cli.Printer, job *api.Job) {
			if showPendingUpdates(p, job); !*apply && len(job.Obstacles) == 0 {
				p.Text("`sudo relevo update --apply` refreshes the package lists, and installs the updates.")
			}
		}
		result, err := j.run(cmd, o)
		result.Changed = result.Changed && *apply
		return result, err
	})
	return cmd
}

// NewRebootCommand returns `relevo reboot`.
func NewRebootCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{Use: "reboot [NODE]", Short: "Drain and reboot a host, or all hosts one at a time", Args: cobra.MaximumNArgs(1),
		Long: "Reboot a host once the quorum can spare it. A master switches over first. relevo moves protected\n" +
			"services away, drains the Node, reboots, uncordons, and waits until all is back and ready.\n" +
			"A disruption budget or a shutdown inhibitor can block the reboot; the Node is then uncordoned."}
	all, evict, j := cmd.Flags().Bool("all", false, "reboot all hosts, one at a time"), addEvictFlag(cmd), newJobCommand(a, cmd)
	noMove := addNoMoveFlag(cmd)
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (cli.Result, error) {
		if node := strings.Join(args, ""); *all == (node == "") {
			j.show = showStepOrder
			return j.run(cmd, api.Order{Verb: api.VerbReboot, To: node, Update: &api.UpdateSpec{Evict: evict.Seconds(), NoMove: *noMove}})
		}
		return cli.Result{}, errors.New("either one host or all can restart: type `sudo relevo reboot NODE`, or `sudo relevo reboot --all`")
	})
	return cmd
}

// NewUpgradeCommand returns `relevo upgrade`.
func NewUpgradeCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{Use: "k3s [VERSION]", Short: "Upgrade k3s on all hosts", Args: cobra.MaximumNArgs(1),
		Long: "Upgrade k3s to a version or channel; by default to the stable one, one minor version at a time.\n" +
			"relevo takes a backup, installs the binary on the standbys, tests it on a copy of the datastore,\n" +
			"switches over, and restarts the other k3s agents. Pods keep running. A failed test is rolled back.\n" +
			"After the switchover, the only way to downgrade is to restore the backup."}
	var spec api.UpdateSpec
	var to api.DeploySpec
	f, j := cmd.Flags(), newJobCommand(a, cmd)
	f.StringVar(&to.From, "from", "", "`directory` or URL of a mirror with the files of k3s (default: its releases)")
	f.BoolVar(&spec.NoBackup, "no-backup", false, "skip the backup")
	f.BoolVar(&spec.NoRehearsal, "no-rehearsal", false, "skip the test on a copy of the datastore, for a standby with too little memory")
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (_ cli.Result, err error) {
		if to.K3sSource, err = k3sSource(a, to.K3sSource); err != nil {
			return cli.Result{}, err
		}
		to.Version, j.show = release.Wanted(strings.Join(args, ""), a.Env), showStepOrder
		j.pin = func(plan *api.Job) { to.Version = plan.Version }
		return j.run(cmd, api.Order{Verb: api.VerbUpgrade, Deploy: &to, Update: &spec})
	})
	group := &cobra.Command{Use: "upgrade", Short: "Upgrade Kubernetes"}
	group.AddCommand(cmd)
	return group
}

func showPendingUpdates(p *cli.Printer, job *api.Job) {
	var rows [][]cli.Span
	for _, b := range job.Boards {
		w := b.Waits
		if w == nil {
			rows = append(rows, []cli.Span{{Colour: cli.Bold, Text: b.Node}, {Text: string(b.Role)}, {Text: "?"}, {Text: "?"}, {Text: "?"}, {Text: "?"}, {Text: "?"}})
			continue
		}
		packages, lists, reboot, expiry := cli.Span{Text: "none"}, cli.Span{Text: "-"}, cli.Span{Text: "no"}, cli.Span{Text: "-"}
		if w.Count > 0 {
			packages = cli.Span{Colour: cli.Yellow, Text: fmt.Sprint(w.Count)}
		} else if w.Unknown != "" {
			packages = cli.Span{Colour: cli.Yellow, Text: "?"}
		}
		if !w.Lists.IsZero() {
			lists.Text = p.Since(w.Lists) + " ago"
		}
		if w.Reboot {
			reboot = cli.Span{Colour: cli.Yellow, Text: "needed"}
		}
		if expiry.Text = "until " + w.Expiry.Format(time.DateOnly); w.Expiry.IsZero() {
			expiry.Text = "-"
		} else if time.Until(w.Expiry) < updateplan.RenewBefore {
			expiry = cli.Span{Colour: cli.Yellow, Text: expiry.Text + ", due"}
		}
		rows = append(rows, []cli.Span{{Colour: cli.Bold, Text: b.Node}, {Text: string(b.Role)}, packages, lists, reboot, {Text: cli.Dash(w.K3s)}, expiry})
	}
	p.Table([]string{"HOST", "ROLE", "PACKAGES", "ASKED", "REBOOT", "K3S", "CERTIFICATES"}, rows)
	p.Line()
	for _, b := range job.Boards {
		if w := b.Waits; w != nil && w.Count > 0 {
			p.Text("%s: %s%s", b.Node, strings.Join(w.Packages, ", "), strings.Repeat(", …", min(1, w.Count-len(w.Packages))))
		}
		if w := b.Waits; w != nil && len(w.Kept) > 0 {
			p.Text("%s keeps back, since they are on hold or need another removed: %s", b.Node, strings.Join(w.Kept, ", "))
		}
		if w := b.Waits; w != nil && w.Unknown != "" {
			p.Line(cli.Span{Colour: cli.Yellow, Text: b.Node + ": "}, cli.Span{Text: w.Unknown})
		}
		if w := b.Waits; w != nil && w.Unfinished {
			p.Line(cli.Span{Colour: cli.Yellow, Text: b.Node + ": "}, cli.Span{Text: "its turn has not ended"})
		}
	}
	showServices(p, job, ", if it reboots")
	showRemarks(p, job)
}

// showServices tells what becomes of the protected services of each host. when follows the host's name.
func showServices(p *cli.Printer, job *api.Job, when string) {
	for _, b := range job.Boards {
		var fates []string
		titles := map[string][]string{} // by fate
		for _, service := range b.Services {
			fate := "may move, which could not be checked"
			if service.To != "" {
				fate = "moves to " + service.To + " and back, without loss"
			} else if service.Why != "" {
				fate = "is down meanwhile (" + service.Why + ")"
			}
			if titles[fate] == nil {
				fates = append(fates, fate)
			}
			titles[fate] = append(titles[fate], api.AppTitle(service.Name))
		}
		for _, fate := range fates {
			p.Line(cli.Span{Colour: cli.Bold, Text: b.Node + when + ": "}, cli.Span{Text: fate + ": " + strings.Join(titles[fate], ", ")})
		}
	}
}

func showStepOrder(p *cli.Printer, job *api.Job) {
	if job.Version != "" {
		p.Line(cli.Span{Colour: cli.Bold, Text: "k3s " + job.Version}, cli.Span{Text: strings.TrimSuffix(", from "+job.From, ", from ")})
	}
	var rows [][]cli.Span
	for _, s := range job.Steps {
		if s.Name == plan.Finish || s.Name == plan.Fetch { // each board has them
			continue
		}
		if len(rows) > 0 && rows[len(rows)-1][0].Text == s.Node {
			rows[len(rows)-1][1].Text += ", " + stepTitle(s)
		} else {
			rows = append(rows, []cli.Span{{Colour: cli.Bold, Text: s.Node}, {Text: stepTitle(s)}})
		}
	}
	if len(rows) > 0 {
		p.Table([]string{"HOST", "STEPS"}, rows)
		p.Line()
	}
	if len(rows) > 0 && job.Verb == api.VerbReboot {
		p.Text("A master hands over first. Stateless pods are replaced beforehand; those with local data that do not move are away until their host is back.")
	}
	showServices(p, job, "")
	showRemarks(p, job)
}
