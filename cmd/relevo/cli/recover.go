package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

func newRecoverCommand(a *App) *cobra.Command {
	var lost []string
	var yes bool
	req := api.Order{Verb: api.VerbRecover}
	format := FormatTable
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
			"its replica. The lost hosts are removed; surviving members follow automatically.\n\n" +
			"If you still have quorum, use `relevo failover` and `relevo remove` instead. With\n" +
			"--dry-run, exit code 3 means that the recovery would be refused.",
		Args: cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringSliceVar(&lost, "lost", nil, "`names` of the lost hosts, for use without a terminal; needs --yes")
	flags.BoolVarP(&yes, "yes", "y", false, "do not ask: you confirm that the hosts in --lost are off for good")
	flags.BoolVar(&req.DryRun, "dry-run", false, "run the checks, and change nothing")
	flags.StringVar(&req.Why, "why", "", "`reason`, for the history and the log")
	wait := addWaitFlag(cmd, 2*time.Minute)
	flags.VarP(&format, "output", "o", "with --dry-run: table, json or yaml")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if yes != (len(lost) > 0) && !req.DryRun {
			return errors.New("use --lost and --yes together: --lost names the lost hosts, --yes confirms that they are off for good")
		}
		req.By = a.Env("SUDO_USER")
		c, err := a.Client()
		if err != nil {
			return err
		}
		defer c.Close()
		plan, err := planRecovery(cmd.Context(), c, req)
		if err != nil {
			return err
		}
		conclusion := fmt.Sprintf("This host can continue without %s, as the only voter.", strings.Join(plan.Lost, ", "))
		if !plan.Possible {
			conclusion = "The recovery would be refused."
		}
		if err := a.printPlan(plan, format, conclusion); err != nil || req.DryRun {
			return err
		}
		a.Code = ExitOK // The exit code that printPlan sets is for a dry run only.
		if !plan.Possible {
			return fmt.Errorf("nothing was changed: %s; the list above says what to do: try again after that",
				strings.Join(plan.Wrong(), "; "))
		}
		if !yes {
			if lost, err = askLostNames(a.Stdout, Interactive(cmd.InOrStdin()), plan.Lost); err != nil {
				return err
			}
		}
		slices.Sort(lost)
		req.To = strings.Join(lost, ",")
		return a.runRecovery(cmd.Context(), c, req, plan, wait)
	}
	return cmd
}

// planRecovery sends the recovery request as a dry run, and returns the agent's plan.
func planRecovery(ctx context.Context, c *api.Client, req api.Order) (api.Plan, error) {
	req.DryRun = true
	done, err := c.Do(ctx, req)
	if err != nil {
		return api.Plan{}, err
	}
	if done.Plan == nil {
		return api.Plan{}, errors.New("the agent on this host does not support `relevo recover`: " +
			"upgrade relevo here, then `sudo systemctl restart relevo`")
	}
	return *done.Plan, nil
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
	fmt.Fprintf(a.Stdout, "Keep %s switched off. To use one of them as a standby again, run `sudo relevo token create` here "+
		"and `sudo relevo join TOKEN` there.\n", sanitize.Printable(strings.Join(plan.Lost, ", ")))
	fmt.Fprintln(a.Stdout, "Voters have the CA's key: if one was stolen, run `sudo relevo rotate ca` now.")
	return nil
}

// askLostNames has the operator type the names of the lost hosts, which confirms that they are off for good. If in is
// nil, it returns an error that shows how to confirm the names in want with flags.
func askLostNames(out io.Writer, in *bufio.Reader, want []string) ([]string, error) {
	if in == nil {
		return nil, fmt.Errorf("there is no terminal to ask on: use --lost %s --yes to confirm that these hosts are off for good",
			sanitize.Printable(strings.Join(want, ",")))
	}
	fmt.Fprint(out, "\nIf they are off and will not come back as they are, type their names: ")
	line, err := in.ReadString('\n')
	if err != nil && line == "" {
		return nil, fmt.Errorf("nothing was changed: no name was typed: %w; "+
			"run `sudo relevo recover` again, and type the names that it shows", err)
	}
	names := strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(", \n\r\t", r) })
	if len(names) == 0 {
		return nil, errors.New("nothing was changed: no name was typed; run `sudo relevo recover` again, and type the names that it shows")
	}
	return names, nil
}
