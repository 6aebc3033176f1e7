package cli

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/deploy/plan"
	"relevo.dev/relevo/agent/deploy/release"
	updateplan "relevo.dev/relevo/agent/update/plan"
)

func addEvictFlag(cmd *cobra.Command) *time.Duration {
	return cmd.Flags().Duration("evict-limit", 5*time.Minute, "`time` that pods may take to leave a board before its restart")
}

func newUpdateCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{Use: "update", Short: "Show what waits on each board; --apply installs it, one board at a time", Args: cobra.NoArgs,
		Long: "Show what waits on each board: packages, a reboot, the version of k3s and the end of its\n" +
			"certificates. With --apply all boards download, and then each in its turn installs, restarts if a\n" +
			"package asks for that, and renews certificates that end soon. The master hands over first. It stops\n" +
			"at the first board that does not come back as it was, and goes on from there when it is run again."}
	apply, evict, j := cmd.Flags().Bool("apply", false, "install it"), addEvictFlag(cmd), addJobFlags(a, cmd)
	cmd.AddCommand(newJobStatusCommand(a, "update"), newJobStopCommand(a, "update"))
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		o := api.Order{Verb: api.VerbUpdate, Update: &api.UpdateSpec{Evict: evict.Seconds()}}
		if !*apply {
			o.Verb, j.dryRun = api.VerbUpdates, true
		}
		j.show = func(p *page, job *api.Job) {
			if showWaiting(p, job); !*apply && len(job.Obstacles) == 0 {
				p.text("`sudo relevo update --apply` asks the sources again, and installs what waits.")
			}
		}
		return j.run(cmd, o)
	}
	return cmd
}

func newRebootCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{Use: "reboot [NODE]", Short: "Restart a board, or all in turns, without a loss", Args: cobra.MaximumNArgs(1),
		Long: "Restart a board when the quorum can do without it. A master hands over first, the data of its\n" +
			"applications is copied, and its pods are asked to leave. The command ends when the board is as it was."}
	all, evict, j := cmd.Flags().Bool("all", false, "all boards, one after the other"), addEvictFlag(cmd), addJobFlags(a, cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if node := strings.Join(args, ""); *all == (node == "") {
			j.show = showTurns
			return j.run(cmd, api.Order{Verb: api.VerbReboot, To: node, Update: &api.UpdateSpec{Evict: evict.Seconds()}})
		}
		return errors.New("either one board or all can restart: type `sudo relevo reboot NODE`, or `sudo relevo reboot --all`")
	}
	return cmd
}

func newUpgradeCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{Use: "k3s [VERSION]", Short: "Bring k3s to a newer version, on all boards", Args: cobra.MaximumNArgs(1),
		Long: "Bring k3s to a version or channel; by default to the next on the way to the stable one. It writes a\n" +
			"backup, puts the program on the standbys, starts it on a copy of the cluster as a test, switches\n" +
			"over, and restarts the other agents. Pods go on. No minor version is skipped, and there is no way\nback but the backup."}
	var spec api.UpdateSpec
	var to api.DeploySpec
	f, j := cmd.Flags(), addJobFlags(a, cmd)
	f.StringVar(&to.From, "from", "", "`folder` or URL of a mirror with the files of k3s (default: its releases)")
	f.BoolVar(&spec.NoBackup, "no-backup", false, "write no backup first")
	f.BoolVar(&spec.NoRehearsal, "no-rehearsal", false, "do not try the new version on a copy, as on a standby with too little memory")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if to.K3sSource, err = a.k3sSource(to.K3sSource); err != nil {
			return err
		}
		to.Version, j.show = release.Wanted(strings.Join(args, ""), a.env), showTurns
		j.pin = func(plan *api.Job) { to.Version = plan.Version }
		return j.run(cmd, api.Order{Verb: api.VerbUpgrade, Deploy: &to, Update: &spec})
	}
	group := &cobra.Command{Use: "upgrade", Short: "Upgrade Kubernetes"}
	group.AddCommand(cmd)
	return group
}

func showWaiting(p *page, job *api.Job) {
	var rows [][]span
	for _, b := range job.Boards {
		w := b.Waits
		if w == nil {
			rows = append(rows, []span{{bold, b.Node}, {text: string(b.Role)}, {text: "?"}, {text: "?"}, {text: "?"}, {text: "?"}, {text: "?"}})
			continue
		}
		packages, lists, reboot, expiry := span{text: "none"}, span{text: "-"}, span{text: "no"}, span{text: "-"}
		if w.Count > 0 {
			packages = span{yellow, fmt.Sprint(w.Count)}
		} else if w.Unknown != "" {
			packages = span{yellow, "?"}
		}
		if !w.Lists.IsZero() {
			lists.text = p.since(w.Lists) + " ago"
		}
		if w.Reboot {
			reboot = span{yellow, "needed"}
		}
		if expiry.text = "until " + w.Expiry.Format(time.DateOnly); w.Expiry.IsZero() {
			expiry.text = "-"
		} else if time.Until(w.Expiry) < updateplan.RenewBefore {
			expiry = span{yellow, expiry.text + ", due"}
		}
		rows = append(rows, []span{{bold, b.Node}, {text: string(b.Role)}, packages, lists, reboot, {text: dash(w.K3s)}, expiry})
	}
	p.table([]string{"BOARD", "ROLE", "PACKAGES", "ASKED", "REBOOT", "K3S", "CERTIFICATES"}, rows)
	p.line()
	for _, b := range job.Boards {
		if w := b.Waits; w != nil && w.Count > 0 {
			p.text("%s: %s%s", b.Node, strings.Join(w.Packages, ", "), strings.Repeat(", …", min(1, w.Count-len(w.Packages))))
		}
		if w := b.Waits; w != nil && len(w.Kept) > 0 {
			p.text("%s keeps back, since they are on hold or need another removed: %s", b.Node, strings.Join(w.Kept, ", "))
		}
		if w := b.Waits; w != nil && w.Unknown != "" {
			p.line(span{yellow, b.Node + ": "}, span{text: w.Unknown})
		}
		if w := b.Waits; w != nil && w.Unfinished {
			p.line(span{yellow, b.Node + ": "}, span{text: "its turn has not ended"})
		}
	}
	showRemarks(p, job)
}

// showTurns lists the steps in their order.
func showTurns(p *page, job *api.Job) {
	if job.Version != "" {
		p.line(span{bold, "k3s " + job.Version}, span{text: strings.TrimSuffix(", from "+job.From, ", from ")})
	}
	var rows [][]span
	for _, s := range job.Steps {
		if s.Name == plan.Finish || s.Name == plan.Fetch { // each board has them
			continue
		}
		if len(rows) > 0 && rows[len(rows)-1][0].text == s.Node {
			rows[len(rows)-1][1].text += ", " + title(s)
		} else {
			rows = append(rows, []span{{bold, s.Node}, {text: title(s)}})
		}
	}
	if len(rows) > 0 {
		p.table([]string{"BOARD", "STEPS"}, rows)
		p.line()
	}
	if len(rows) > 0 && job.Verb == api.VerbReboot {
		p.text("A master hands over first. Applications are away until their board is back.")
	}
	showRemarks(p, job)
}
