package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/agent/util/sanitize"
)

func newRecoverCommand(a *App) *cobra.Command {
	var lost []string
	var yes bool
	req := api.Order{Verb: api.VerbRecover}
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover from a permanent loss of quorum",
		Long: "Recover from a permanent loss of quorum. In a two-host cluster only one host votes, so\n" +
			"this is how the other takes over. Without quorum, relevo cannot tell a dead host from a\n" +
			"partitioned one, so you must confirm that the lost hosts are off and will stay off. One\n" +
			"that returns can cause a split brain until it reaches a member.\n\n" +
			"The command shows which voters are missing and since when, the age of this host's replica,\n" +
			"and whether the lost hosts' addresses respond. It then refuses, or asks for their names.\n" +
			"This host keeps the Raft state, becomes the only voter, and starts the control plane from\n" +
			"its replica. Surviving members follow automatically. A lost host that was the only voter\n" +
			"becomes a standby if it returns; several are removed.\n\n" +
			"On the master of a pair with a tiebreaker, it ends the wait for a standby that stays off.\n\n" +
			"If you still have quorum, use `relevo failover` and `relevo remove` instead. With\n" +
			"--dry-run, exit code 3 means that the recovery would be refused.",
		Args: cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringSliceVar(&lost, "lost", nil, "`names` of the lost hosts, for use without a terminal; needs --yes")
	flags.BoolVarP(&yes, "yes", "y", false, "do not ask: you confirm that the hosts in --lost are off")
	flags.BoolVar(&req.DryRun, "dry-run", false, "run the checks, and change nothing")
	flags.StringVar(&req.Why, "why", "", "`reason`, for the history and the log")
	wait := addWaitFlag(cmd, 2*time.Minute)
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, _ []string) (Result, error) {
		if yes != (len(lost) > 0) && !req.DryRun {
			return Result{}, errors.New("use --lost and --yes together, as in `relevo recover --lost pi2 --yes`: that confirms that the host pi2 is off")
		}
		req.By = a.Env("SUDO_USER")
		c := a.Client()
		req.To = strings.Join(lost, ",")
		planned, err := planRecovery(cmd.Context(), c, req)
		if err != nil {
			return Result{}, err
		}
		plan := *planned.Plan
		if planned.Unchanged {
			_, err := a.ShowDone(planned, nil)
			return Result{Details: plan}, err
		}
		result := Result{Changed: plan.Possible, Details: plan}
		conclusion := fmt.Sprintf("This host can continue without %s, as the only voter.", strings.Join(plan.Lost, ", "))
		if !plan.Possible {
			conclusion = "The recovery would be refused."
		}
		a.showPlan(plan, conclusion)
		if req.DryRun {
			return result, nil
		}
		a.Code = ExitOK // The exit code that showPlan sets is for a dry run only.
		if !plan.Possible {
			return result, fmt.Errorf("nothing was changed: %s; the list above says what to do: try again after that",
				strings.Join(plan.Wrong(), "; "))
		}
		if !yes {
			if lost, err = askLostNames(a.Dialogue(cmd), plan.Lost); err != nil {
				return Result{}, err
			}
			if err := checkRecoveryHolds(cmd.Context(), c, req, plan); err != nil {
				return Result{}, err
			}
		}
		slices.Sort(lost)
		req.To = strings.Join(lost, ",")
		if err := a.runRecovery(cmd.Context(), c, req, plan, wait); err != nil {
			return Result{}, err
		}
		return result, nil
	})
	return cmd
}

// planRecovery sends the recovery request as a dry run, and returns the agent's answer, which has a plan.
func planRecovery(ctx context.Context, c *api.Client, req api.Order) (api.Done, error) {
	req.DryRun = true
	done, err := c.Do(ctx, req)
	if err != nil {
		return done, err
	}
	if done.Plan == nil {
		return done, errors.New("the agent on this host does not support `relevo recover`: " +
			"upgrade relevo here, then `sudo systemctl restart relevo`")
	}
	return done, nil
}

// checkRecoveryHolds fails if the recovery would now have another master than shown, or a check another result. Either
// may mean that it loses writes of which the operator was not told. The sentences are not compared, since they have ages.
func checkRecoveryHolds(ctx context.Context, c *api.Client, req api.Order, shown api.Plan) error {
	now, err := planRecovery(ctx, c, req)
	if err != nil {
		return err
	}
	sameResult := func(a, b api.Finding) bool { return a.Check == b.Check && a.Result == b.Result && a.Do == b.Do }
	if now.Plan.To != shown.To || now.Plan.Term != shown.Term || !slices.EqualFunc(now.Plan.Checks, shown.Checks, sameResult) {
		return errPlanChanged
	}
	return nil
}

// runRecovery sends the confirmed recovery request. If the plan has a new master, it waits for it and prints what the
// operator has to do about the lost hosts.
func (a *App) runRecovery(ctx context.Context, c *api.Client, req api.Order, plan api.Plan, wait *masterWait) error {
	begin := a.Now()
	done, err := c.Do(ctx, req)
	if err != nil {
		return err
	}
	fmt.Fprintln(a.Stdout, sanitize.Printable(done.Text))
	if wait.disabled() || plan.To == "" {
		return nil
	}
	master, err := wait.awaitMaster(ctx, c.Status, done.Term, a.Stderr)
	if err != nil {
		return err
	}
	a.PrintMaster(master, begin)
	if plan.MayReturn {
		fmt.Fprintf(a.Stdout, "If %[1]s is gone for good: `sudo relevo token create --replace %[1]s --off` for a new host, or `sudo relevo remove %[1]s --off`.\n",
			sanitize.Printable(plan.Lost[0]))
		return nil
	}
	fmt.Fprintf(a.Stdout, "Keep %s switched off. To use one of them as a standby again, run `sudo relevo token create --server` here "+
		"and `sudo relevo join TOKEN` there.\n", sanitize.Printable(strings.Join(plan.Lost, ", ")))
	fmt.Fprintln(a.Stdout, "Servers have the CA's key: if one is among them, run `sudo relevo rotate ca`.")
	return nil
}

// askLostNames has the operator type the names of the lost hosts, which confirms that they are off for good. If there
// is nobody to ask, it returns an error that shows how to confirm the names in want with flags.
func askLostNames(d setup.Dialogue, want []string) ([]string, error) {
	if d.In == nil {
		return nil, fmt.Errorf("there is no terminal to ask on: use --lost %s --yes to confirm that these hosts are off",
			sanitize.Printable(strings.Join(want, ",")))
	}
	line, err := d.Prompt("\nIf they are off and will not come back as they are, type their names")
	if err != nil {
		return nil, fmt.Errorf("nothing was changed: %w", err)
	}
	names := strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(", \n\r\t", r) })
	if len(names) == 0 {
		return nil, errors.New("nothing was changed: no name was typed; run `sudo relevo recover` again, and type the names that it shows")
	}
	return names, nil
}
