package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

func newSwitchoverCommand(a *App) *cobra.Command {
	req := api.Order{Verb: api.VerbSwitchover}
	out := FormatTable
	cmd := &cobra.Command{
		Use:   "switchover",
		Short: "Make a standby the master, without data loss",
		Long: "Make a standby the master, without data loss. relevo first checks quorum, replica, keys,\n" +
			"disk space, health and more. It then stops the control plane, replicates the last writes,\n" +
			"compares checksums, and promotes the standby. If that fails, another up-to-date standby\n" +
			"takes over, or else the old master resumes.\n\n" +
			"--dry-run lists every check and changes nothing. Exit code 3 then means that the\n" +
			"switchover would be refused.",
	}
	f := cmd.Flags()
	f.StringVar(&req.To, "to", "", "`node` that takes over (default: the one with the newest replica)")
	argumentFor(cmd, "to", "NODE")
	f.StringVar(&req.Why, "why", "", "`reason`, for the history and the log")
	f.BoolVar(&req.DryRun, "dry-run", false, "run the checks, and change nothing")
	wait := addWait(cmd, time.Minute)
	f.VarP(&out, "output", "o", "with --dry-run: table, json or yaml")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		req.By = a.Env("SUDO_USER")
		c, err := a.Client()
		if err != nil {
			return err
		}
		defer c.Close()
		begin := a.Now()
		done, err := c.Do(cmd.Context(), req)
		switch {
		case err != nil:
			return err
		case req.DryRun && done.Plan == nil:
			return errors.New("the master's agent does not support --dry-run: upgrade relevo on the master")
		case req.DryRun:
			p := *done.Plan
			conclusion := fmt.Sprintf("A switchover from %s to %s is possible.", p.From, p.To)
			if !p.Possible {
				conclusion = fmt.Sprintf("A switchover from %s to %s would be refused.", p.From, Dash(p.To))
			}
			return a.printPlan(p, out, conclusion)
		}
		fmt.Fprintln(a.Stdout, sanitize.Printable(done.Text))
		if wait.off() {
			return nil
		}
		m, err := wait.until(cmd.Context(), c.Status, done.Term, a.Stderr)
		if err != nil {
			return err
		}
		took := a.Now().Sub(begin).Round(100 * time.Millisecond)
		if done.Plan != nil && m.Node == done.Plan.From {
			return errBack(cmd.Context(), c, done, m, took)
		}
		if req.To != "" && m.Node != req.To {
			return fmt.Errorf("%s did not become the master%s; %s is the master in term %d, after %v; `relevo history` shows more",
				req.To, whyNot(cmd.Context(), c, req.To, done.Term), m.Node, m.Term, took)
		}
		a.PrintMaster(m, begin)
		return nil
	}
	return cmd
}

// whyNot returns why node lost a term that came after the term after, for the end of a sentence:
// ": the reason", or "" if the history has none.
func whyNot(ctx context.Context, c *api.Client, node string, after uint64) string {
	h, err := c.History(ctx)
	if err != nil {
		return ""
	}
	for _, ch := range slices.Backward(h.Changes) { // the newest is the first
		if ch.Term > after+1 && ch.Previous == node && ch.Reason != "" {
			return ": " + ch.Reason
		}
	}
	return ""
}

// printPlan prints every check of a dry run, and the conclusion.
func (a *App) printPlan(plan api.Plan, out Format, conclusion string) error {
	if !plan.Possible {
		a.Code = ExitDegraded
	}
	return a.Print(out, plan, func(p *Printer) {
		var found []api.Finding
		for _, c := range plan.Checks {
			found = append(found, api.Finding{Check: c.Check, Result: c.Result, What: c.What, Do: c.Do})
		}
		showFindings(p, found)
		p.Line()
		p.Text("%s", conclusion)
	})
}
