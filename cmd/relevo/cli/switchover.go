package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
)

func newSwitchoverCommand(a *App) *cobra.Command {
	req := api.Order{Verb: api.VerbSwitchover}
	cmd := &cobra.Command{
		Use:   "switchover",
		Short: "Make a standby the master, without data loss",
		Long: "Make a standby the master, without data loss. relevo first checks quorum, replica, keys,\n" +
			"disk space, health and more. It then stops the control plane, replicates the last writes,\n" +
			"compares checksums, and promotes the standby. If that fails, another up-to-date standby\n" +
			"takes over, or else the old master resumes.\n\n" +
			"With --dry-run, exit code 3 means that the switchover would be refused.",
	}
	flags := cmd.Flags()
	flags.StringVar(&req.To, "to", "", "`node` that takes over (default: the one with the newest replica)")
	addArgumentForFlag(cmd, "to", "NODE")
	flags.StringVar(&req.Why, "why", "", "`reason`, for the history and the log")
	flags.BoolVar(&req.DryRun, "dry-run", false, "run the checks, and change nothing")
	wait := addWaitFlag(cmd, time.Minute)
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, _ []string) (Result, error) {
		c := a.Client()
		begin := a.Now()
		done, err := a.SendRequest(cmd.Context(), req)
		switch {
		case err != nil:
			return Result{}, err
		case req.DryRun && done.Plan == nil:
			return Result{}, errors.New("the master's agent does not support --dry-run: upgrade relevo on the master")
		case req.DryRun:
			plan := *done.Plan
			conclusion := fmt.Sprintf("A switchover from %s to %s is possible.", plan.From, plan.To)
			if !plan.Possible {
				conclusion = fmt.Sprintf("A switchover from %s to %s would be refused.", plan.From, Dash(plan.To))
			}
			if done.Unchanged {
				conclusion = done.Text + "."
			}
			a.showPlan(plan, conclusion)
			return Result{Changed: plan.Possible && !done.Unchanged, Details: plan}, nil
		}
		result, err := a.ShowDone(done, nil)
		if wait.disabled() {
			return result, err
		}
		master, err := wait.awaitOutcome(cmd.Context(), c, done, a.Stderr)
		if err != nil || done.Unchanged {
			return result, err
		}
		took := a.Now().Sub(begin).Round(100 * time.Millisecond)
		if done.Plan != nil && master.Node == done.Plan.From {
			return result, oldMasterReturnedError(cmd.Context(), c, done, master, took)
		}
		if req.To != "" && master.Node != req.To {
			return result, fmt.Errorf("%s did not become the master%s; %s is the master in term %d, after %v; `relevo history` shows more",
				req.To, whyTermLost(cmd.Context(), c, req.To, done.Term), master.Node, master.Term, took)
		}
		a.PrintMaster(master, begin)
		return result, nil
	})
	return cmd
}

// whyTermLost looks up in the history why node lost a term that it got after oldTerm. It returns ": the reason", to
// be appended to a sentence, or "" if the history has none.
func whyTermLost(ctx context.Context, c *api.Client, node string, oldTerm uint64) string {
	h, err := c.History(ctx)
	if err != nil {
		return ""
	}
	for _, change := range slices.Backward(h.Changes) { // oldest first
		if change.Term > oldTerm+1 && change.Previous == node && change.Reason != "" {
			return ": " + change.Reason
		}
	}
	return ""
}

// showPlan prints every check of a dry run, and the conclusion.
func (a *App) showPlan(plan api.Plan, conclusion string) {
	if !plan.Possible {
		a.Code = ExitDegraded
	}
	a.Show(func(p *Printer) {
		showFindings(p, plan.Checks)
		p.Line()
		p.Text("%s", conclusion)
	})
}
