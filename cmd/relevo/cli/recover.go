package cli

import (
	"bufio"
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
	out := FormatTable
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
	f := cmd.Flags()
	f.StringSliceVar(&lost, "lost", nil, "`names` of the lost hosts, for use without a terminal; needs --yes")
	f.BoolVarP(&yes, "yes", "y", false, "do not ask: you confirm that the hosts in --lost are off for good")
	f.BoolVar(&req.DryRun, "dry-run", false, "run the checks, and change nothing")
	f.StringVar(&req.Why, "why", "", "`reason`, for the history and the log")
	wait := addWait(cmd, 2*time.Minute)
	f.VarP(&out, "output", "o", "with --dry-run: table, json or yaml")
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
		look := req
		look.DryRun = true
		found, err := c.Do(cmd.Context(), look)
		if err != nil {
			return err
		}
		if found.Plan == nil {
			return errors.New("the agent on this host does not support `relevo recover`: upgrade relevo here, then `sudo systemctl restart relevo`")
		}
		plan := *found.Plan
		conclusion := fmt.Sprintf("This host can continue without %s, as the only voter.", strings.Join(plan.Lost, ", "))
		if !plan.Possible {
			conclusion = "The recovery would be refused."
		}
		if err := a.printPlan(plan, out, conclusion); err != nil || req.DryRun {
			return err
		}
		a.Code = ExitOK
		if !plan.Possible {
			return fmt.Errorf("nothing was changed: %s; the list above says what to do: try again after that", strings.Join(plan.Wrong(), "; "))
		}
		if !yes {
			if lost, err = namesOfLost(a.Stdout, Interactive(cmd.InOrStdin()), plan.Lost); err != nil {
				return err
			}
		}
		slices.Sort(lost)
		req.To = strings.Join(lost, ",")
		begin := a.Now()
		done, err := c.Do(cmd.Context(), req)
		if err != nil {
			return err
		}
		fmt.Fprintln(a.Stdout, sanitize.Printable(done.Text))
		if wait.off() || plan.To == "" {
			return nil
		}
		m, err := wait.until(cmd.Context(), c.Status, done.Term, a.Stderr)
		if err != nil {
			return err
		}
		a.PrintMaster(m, begin)
		fmt.Fprintf(a.Stdout, "Keep %s switched off. To use one of them as a standby again, run `sudo relevo token create` here and `sudo relevo join TOKEN` there.\n", sanitize.Printable(strings.Join(plan.Lost, ", ")))
		fmt.Fprintln(a.Stdout, "Voters have the CA's key: if one was stolen, run `sudo relevo rotate ca` now.")
		return nil
	}
	return cmd
}

// namesOfLost asks for the names of the lost hosts, which confirms that they are off for good.
func namesOfLost(out io.Writer, in *bufio.Reader, want []string) ([]string, error) {
	if in == nil {
		return nil, fmt.Errorf("there is no terminal to ask on: use --lost %s --yes to confirm that these hosts are off for good", sanitize.Printable(strings.Join(want, ",")))
	}
	fmt.Fprint(out, "\nIf they are off and will not come back as they are, type their names: ")
	line, err := in.ReadString('\n')
	if err != nil && line == "" {
		return nil, fmt.Errorf("nothing was changed: no name was typed: %w; run `sudo relevo recover` again, and type the names that it shows", err)
	}
	names := strings.FieldsFunc(line, func(r rune) bool { return r == ',' || r == ' ' || r == '\n' || r == '\r' || r == '\t' })
	if len(names) == 0 {
		return nil, errors.New("nothing was changed: no name was typed; run `sudo relevo recover` again, and type the names that it shows")
	}
	return names, nil
}
