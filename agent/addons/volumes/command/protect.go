package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	maintenancecmd "relevo.dev/relevo/agent/addons/maintenance/command"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/cmd/relevo/cli"
)

func newProtectCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "protect [NAME]...",
		Short: "Make services survive their host",
		Long: "Give services a copy of their data on a second host, each minute. A drain or a reboot then moves them\n" +
			"without loss. When their host is lost they wait for it, or for `relevo lost`. With --auto-failover they\n" +
			"start from the copy by themselves, and lack the last writes. At a terminal the command asks which you want.\n\n" +
			"The command shows one plan, asks, and waits for the first copies. For each service that\n" +
			"still would not survive, it names the edit that would do it. It changes no manifest, and can be repeated.\n\n" +
			"With --fence, services on NFS, Longhorn or the host's network come back too. Their host then falls\n" +
			"silent as a whole while it cannot reach most voters, and reboots if they have moved meanwhile.",
	}
	j := &appCommand{Proposal: maintenancecmd.NewProposal(a, cmd)}
	all := cmd.Flags().Bool("all", false, "all services that are not stopped")
	fence := cmd.Flags().Bool("fence", false, "fence the whole host where a service needs that; --fence=false ends it")
	force := cmd.Flags().Bool("force", false, "with --fence: also a host that has the storage of other hosts' pods")
	var spec api.AppSpec
	auto := cmd.Flags().Bool("auto-failover", false, "start from the copy without a person when the host is lost; --auto-failover=false ends that")
	cmd.Flags().StringVar(&spec.FailoverWait, "failover-wait", "", "with --auto-failover: wait for the host first, such as 5m")
	addBackupGapFlag(cmd, &spec)
	cmd.Args = func(_ *cobra.Command, names []string) error {
		if *all == (len(names) > 0) || slices.Contains(names, "") {
			return errors.New("give either --all, or names that `relevo workloads` lists")
		}
		if *force && !*fence {
			return errors.New("--force applies to a fence: add --fence")
		}
		return nil
	}
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, names []string) (cli.Result, error) {
		order := api.Order{
			Verb:   api.VerbWorkloadsProtect,
			To:     strings.Join(names, ","),
			By:     j.Env("SUDO_USER"),
			Force:  *force,
			App:    &spec,
			DryRun: true,
		}
		if cmd.Flags().Changed("fence") {
			order.Fence = fence
		}
		if cmd.Flags().Changed("auto-failover") {
			spec.AutoFailover = auto
		}
		return j.runProtect(cmd, order)
	})
	return cmd
}

func addBackupGapFlag(cmd *cobra.Command, spec *api.AppSpec) {
	cmd.Flags().BoolVar(&spec.AcceptBackupGap, "accept-backup-gap", false, "continue although your own backup job would miss the data")
}

func (j *appCommand) runProtect(cmd *cobra.Command, order api.Order) (cli.Result, error) {
	ctx := cmd.Context()
	c := j.Client()
	plan, err := orderProtection(ctx, c, order)
	if err != nil {
		return cli.Result{}, err
	}
	if d := j.Dialogue(cmd); d.In != nil && !j.DryRun && order.App.AutoFailover == nil && mayFailOver(plan) != nil {
		if err := askAutoFailover(d, plan, order.App); err != nil {
			return cli.Result{}, err
		}
		if plan, err = orderProtection(ctx, c, order); err != nil {
			return cli.Result{}, err
		}
	}
	changes := slices.ContainsFunc(plan.Services, func(s api.ServicePlan) bool { return s.Action.Changes() })
	if j.DryRun || !changes {
		j.Show(func(p *cli.Printer) {
			showProtection(p, plan)
			showEdits(p, plan)
		})
		return cli.Result{Changed: changes, Details: plan}, j.NotBegun(titlesOf(plan, isRefused))
	}
	if !j.ForScript() {
		page := j.NewPrinter()
		showProtection(page, plan)
		fmt.Fprintln(j.Stdout, page.String())
	}
	const loses = false
	if err := j.Agreed(cmd, loses); err != nil {
		return cli.Result{}, err
	}
	order.DryRun = false
	order.Digest = plan.Digest
	if plan, err = j.carryOutProtection(ctx, c, order, plan); err != nil {
		return cli.Result{}, err
	}
	j.Show(func(p *cli.Printer) { showProtectionEnd(p, plan) })
	result := cli.Result{Changed: true, Details: plan}
	if refused := titlesOf(plan, isRefused); len(refused) > 0 {
		return result, fmt.Errorf("could not protect %s: correct that, and type the command again", api.SomeOf(refused))
	}
	return result, nil
}

func orderProtection(ctx context.Context, c *api.Client, order api.Order) (*api.ProtectionPlan, error) {
	done, err := c.Do(ctx, order)
	if err == nil && done.Protection == nil {
		return nil, wait.Permanent(maintenancecmd.ErrNoPlan)
	}
	return done.Protection, err
}

func isRefused(s api.ServicePlan) bool { return s.Action == api.ProtectRefused }

func titlesOf(plan *api.ProtectionPlan, wanted func(api.ServicePlan) bool) (titles []string) {
	for _, s := range plan.Services {
		if wanted(s) {
			titles = append(titles, s.Title)
		}
	}
	return slices.Compact(titles)
}

var protectActionTitles = map[api.ProtectAction]string{
	api.ProtectNothing:  "no change",
	api.ProtectFailover: "copies, failover",
	api.ProtectCopy:     "copies",
	api.ProtectFence:    "fence",
	api.ProtectUnfence:  "no fence",
	api.ProtectRefused:  "not possible",
}

func showProtection(p *cli.Printer, plan *api.ProtectionPlan) {
	if len(plan.Services) == 0 {
		p.Text("The cluster runs no service.")
		return
	}
	var rows [][]cli.Span
	var price notes
	for _, s := range plan.Services {
		forecast := api.Forecast{Outcome: s.Outcome}
		outcome := cli.Span{Text: cli.Dash(forecast.Text(p.Now))}
		if s.Outcome == api.OutcomeEvicted {
			outcome.Text = "is replaced after minutes"
		}
		if !forecast.Survives() {
			outcome.Colour = cli.Yellow
		}
		copies := cli.Dash(s.CopyHost)
		if s.Bytes > 0 {
			copies += ", " + cli.Size(float64(s.Bytes))
		}
		action := cmp.Or(protectActionTitles[s.Action], string(s.Action))
		rows = append(rows, []cli.Span{{Colour: cli.Bold, Text: s.Title}, {Text: action}, {Text: copies}, outcome})
		for _, text := range s.Price {
			price.add(s.Title, text)
		}
		price.add(s.Title, s.Why)
		if s.MayFailOver && s.Action != api.ProtectRefused {
			price.add(s.Title, "--auto-failover would start it from the copy by itself, without the last writes")
		}
	}
	p.Table([]string{"NAME", "PLAN", "COPY", "THEN, IF ITS HOST FAILS"}, rows)
	price.show(p)
}

func showProtectionEnd(p *cli.Printer, plan *api.ProtectionPlan) {
	var results notes
	for _, s := range plan.Services {
		switch s.Action {
		case api.ProtectFailover:
			results.add(s.Title, "copied to "+s.CopyHost+", with automatic failover")
		case api.ProtectCopy:
			results.add(s.Title, "copied to "+s.CopyHost+", without automatic failover")
		case api.ProtectFence:
			results.add(s.Title, "its host, now "+s.Host+", has a fence")
		case api.ProtectUnfence:
			results.add(s.Title, "no host is fenced for it any more")
		case api.ProtectRefused:
			results.add(s.Title, "not possible: "+s.Why)
		}
	}
	results.show(p)
	showEdits(p, plan)
}

func showEdits(p *cli.Printer, plan *api.ProtectionPlan) {
	last := ""
	hasCommands := false
	for _, s := range plan.Services {
		if s.Edit == nil || s.Title == last {
			continue
		}
		if last == "" {
			p.Line()
		}
		last = s.Title
		p.Line(cli.Span{Colour: cli.Bold, Text: s.Title + ": "}, cli.Span{Text: s.Edit.Text})
		for _, command := range s.Edit.Commands {
			p.Unwrapped("  " + command)
			hasCommands = true
		}
	}
	if hasCommands {
		p.Text("These commands are left to you. Change your manifests likewise, or the next apply undoes them or fails.")
	}
}
