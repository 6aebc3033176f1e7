package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
)

func newPromoteCommand(a *App) *cobra.Command {
	return newRankCommand(a, api.VerbPromote, "Make a member a server, with the cluster's keys",
		"Make a member a server: it gets the CA's key, root there is an admin, and it may be a candidate.\n"+
			"If its configuration makes it one, its agent restarts. To move the master, use `relevo switchover`.")
}

func newDemoteCommand(a *App) *cobra.Command {
	return newRankCommand(a, api.VerbDemote, "Make a server a member",
		"Make a server that is no candidate a member: it deletes the CA's key, and root there can only read.\n"+
			"The tokens and credentials that were created there are revoked.\n"+
			"It may have kept a copy of the key, so `relevo status` then asks for `relevo rotate ca`.")
}

func newRankCommand(a *App, verb api.Verb, short, long string) *cobra.Command {
	cmd := &cobra.Command{Use: string(verb) + " NODE", Short: short, Long: long, Args: cobra.ExactArgs(1)}
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (Result, error) {
		node := strings.TrimSuffix(strings.ToLower(args[0]), ".local")
		return a.ShowDone(a.SendRequest(cmd.Context(), api.Order{Verb: verb, To: node}))
	})
	return cmd
}

func newRestrictCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restrict",
		Short: "End the admin rights of workers in an upgraded cluster",
		Long: "End the admin rights of workers in a cluster that an earlier release has created. All hosts\n" +
			"must be on and upgraded. This host, the candidates, and those with a backup folder, an update\n" +
			"window or the web UI stay servers. The others become members, and the CA is changed, without\n" +
			"downtime. The command first shows what ends, and asks. With --dry-run, exit code 3 means\n" +
			"that it would be refused.",
		Args: cobra.NoArgs,
	}
	dryRun := cmd.Flags().Bool("dry-run", false, "show the plan, and change nothing")
	cmd.Flags().BoolP("yes", "y", false, "do not ask")
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, _ []string) (Result, error) {
		planned, err := a.SendRequest(cmd.Context(), api.Order{Verb: api.VerbRestrict, DryRun: true})
		if err != nil || planned.Plan == nil {
			return a.ShowDone(planned, err)
		}
		plan := *planned.Plan
		conclusion := "The cluster can be restricted."
		if !plan.Possible {
			conclusion = "The cluster cannot be restricted yet."
		}
		a.showPlan(plan, conclusion)
		if *dryRun {
			return Result{Changed: plan.Possible, Details: plan}, nil
		}
		a.Code = ExitOK // The exit code that showPlan sets is for a dry run only.
		if !plan.Possible {
			return Result{Details: plan}, fmt.Errorf("nothing was changed: %s; `sudo relevo restrict --dry-run` shows whether that is over", strings.Join(plan.Wrong(), "; "))
		}
		if agreed, err := a.Dialogue(cmd).Insisted("Restrict the cluster"); err != nil {
			return Result{}, err
		} else if !agreed {
			return Result{}, errors.New("nothing was changed: answer yes, or add --yes")
		}
		return a.ShowDone(a.SendRequest(cmd.Context(), api.Order{Verb: api.VerbRestrict, Digest: plan.Digest}))
	})
	return cmd
}
