package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/host"
)

// replicaCheck describes a command that makes standbys check their replicas, and waits for the results. It needs the
// operator role, since it loads the hosts and may replace a replica.
type replicaCheck struct {
	verb             api.Verb
	use, short, long string
	compareOnly      string                // help text of --compare-only; "" = the command has no such flag
	failed           func(d api.Done) bool // reports whether the results call for exit code 3
}

func newReplicaCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{Use: "replica", Short: "Check the standbys' replicas"}
	cmd.AddCommand(replicaCheck{
		verb: api.VerbVerify, use: "verify [NODE]", short: "Compare a standby's replica with the master's datastore",
		long: "Compare a standby's replica (default: all) with the master's datastore, using range\n" +
			"checksums, which need little network traffic. A replica that differs is set aside and\n" +
			"resynchronised; until then its host is not ready.\n\n" +
			"The agents do this automatically every candidate.replica.verify_interval. Exit code 3 if a\n" +
			"replica differs or could not be compared.",
		compareOnly: "do not replace a replica that differs",
		failed: func(d api.Done) bool {
			return slices.ContainsFunc(d.Verified, func(v api.Verification) bool { return !v.Equal })
		},
	}.command(a))
	return cmd
}

// command builds the cobra command, which takes the name of a standby as an optional argument.
func (check replicaCheck) command(a *App) *cobra.Command {
	cmd := &cobra.Command{Use: check.use, Short: check.short, Long: check.long, Args: cobra.MaximumNArgs(1)}
	req := api.Order{Verb: check.verb}
	if check.compareOnly != "" {
		cmd.Flags().BoolVar(&req.Keep, "compare-only", false, check.compareOnly)
	}
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (Result, error) {
		if len(args) > 0 {
			req.To = args[0]
		}
		done, err := a.SendRequest(cmd.Context(), req)
		if err != nil {
			return Result{}, err
		}
		if check.failed(done) {
			a.Code = ExitDegraded
		}
		a.Show(func(p *Printer) {
			for line := range strings.Lines(done.Text) {
				p.Text("%s", strings.TrimSuffix(line, "\n"))
			}
		})
		replaced := slices.ContainsFunc(done.Verified, func(v api.Verification) bool { return v.Healing })
		return Result{Changed: replaced, Details: done}, nil
	})
	return cmd
}

func newRehearseCommand(a *App) *cobra.Command {
	return replicaCheck{
		verb: api.VerbRehearse, use: "rehearse [NODE]", short: "Test a failover in a sandbox on a standby",
		long: "Test a failover on a standby (default: all), without affecting the cluster. The replica is\n" +
			"restored into a scratch directory and checked, and its revision is bumped, as in a real\n" +
			"takeover. If there is enough memory, a control plane is started on it in an isolated\n" +
			"network. It must become ready and serve what the last promotion wrote.\n\n" +
			"The agents do this automatically every candidate.rehearsal.every. Exit code 3 if the\n" +
			"rehearsal failed, or if the standby cannot take over for another reason.",
		failed: func(d api.Done) bool {
			return slices.ContainsFunc(d.Rehearsed, func(r api.Rehearsal) bool { return !r.OK || r.Blocker != "" })
		},
	}.command(a)
}

// newRehearsalCommand returns the command that the agent starts in the sandbox of a rehearsal.
func newRehearsalCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "rehearsal SPEC",
		Short:  "Run a rehearsal inside its sandbox; started by the agent",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		RunE:   func(cmd *cobra.Command, args []string) error { return host.RunRehearsal(cmd.Context(), args[0]) },
	}
}
