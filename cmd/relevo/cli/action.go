package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

// ActionCommand describes a command that changes something in the cluster. The agent decides whether the
// caller's role allows it: docs/security.md.
type ActionCommand struct {
	Verb             api.Verb
	Use, Short, Long string
	To, Force        string // help texts of the flags; "" = the command has no such flag
	Node             bool   // the command takes the name of a node as argument
	Follow           bool   // the command waits for the new master
	Departs          bool   // the command takes a host out of the cluster, or out of service
}

// masterActions are the commands that control which host is the master. hostActions take a host out of the cluster.
var (
	masterActions = []ActionCommand{
		{Verb: api.VerbPause, Use: "pause", Short: "Turn automatic failover off, for maintenance",
			Long: "Turn automatic failover off, for maintenance: the master keeps running even if it loses\n" +
				"contact with the others, and no standby is promoted. `relevo resume` turns it on again."},
		{Verb: api.VerbResume, Use: "resume", Short: "Turn automatic failover on again",
			Long: "Turn automatic failover on again after `relevo pause`. No standby is promoted before the\n" +
				"master has confirmed it: until then it may run the control plane without a lease.",
			Force: "do not wait for the master: you confirm that no control plane is running"},
		{Verb: api.VerbFailover, Use: "failover", Short: "Promote a standby manually",
			Long: "Promote a standby manually: after too many failovers, with fewer than three voters, or\n" +
				"when the replica lags too far. To prevent split brain, it still waits for the old lease to\n" +
				"expire.",
			To:     "`node` to promote (default: the one with the newest replica)",
			Force:  "ignore readiness, lag, the failover limit and the number of voters; writes that the replica lacks are lost",
			Follow: true},
		{Verb: api.VerbAcknowledge, Use: "acknowledge", Short: "Acknowledge recent failovers and lost writes",
			Long: "Acknowledge recent failovers. They no longer count against\n" +
				"max_failovers, or for the backoff that delays the next failover.\n\n" +
				"It also acknowledges the lost writes that `relevo status` reports. Their data may be pruned\n" +
				"afterwards, so run `relevo diff-lost` first."},
		{Verb: api.VerbStepDown, Use: "step-down", Short: "Demote the master; see switchover",
			Long: "Demote the master. This is `relevo switchover`, except that with --force the master stops\n" +
				"even if no standby is ready, which may lose writes.",
			To:     "`node` that takes over (default: the one with the newest replica)",
			Force:  "stop the master even if checks fail",
			Follow: true},
	}
	hostActions = []ActionCommand{
		{Verb: api.VerbLeave, Use: "leave", Short: "Remove this host from the cluster", Departs: true,
			Long: "Remove this host from the cluster, and give its vote to another. A master hands over\n" +
				"first, and leaves only when its successor serves.\n" +
				"The host stays away, also after a restart, until it joins again with a new token.\n" +
				"`apt remove relevo` does this automatically.",
			Force: "leave even if Kubernetes stops, or the others have no quorum to replace this host's vote"},
		{Verb: api.VerbLost, Use: "lost NODE", Short: "Declare a host powered off, so that its pods and applications move",
			Node: true, Departs: true,
			Long: "Declare a host powered off (manual fencing). Kubernetes reschedules its pods and frees its\n" +
				"volumes at once, and its applications start elsewhere from their newest copy. Unplug it\n" +
				"first: a host that is only partitioned keeps running its containers, so there would be two\n" +
				"writers. It remains a member, and may return. A pod with a writable hostPath waits for it,\n" +
				"until `relevo workloads accept-loss NAME`.\n\n" +
				"A host whose disk has failed may stay on. Its agent then ends the pods of its applications\n" +
				"and protected volumes, and only these move."},
		{Verb: api.VerbRemove, Use: "remove NODE", Short: "Remove a lost host from the cluster",
			Node: true, Departs: true,
			Long: "Remove a host that has failed and will not come back. Another host gets its vote, its\n" +
				"certificate is refused from then on, and the gossip key is changed.\n\n" +
				"It shows what its services lose, and starts them elsewhere as `relevo lost` does, once you\n" +
				"confirm that its plug is pulled: at the prompt, or with --off. Otherwise its pods are left alone.",
			Force: "remove it although it may have the newest data or is alive, for instance because it was stolen; " +
				"credentials and tokens created on it are revoked"},
	}
)

func newActionCommands(a *App, actions []ActionCommand) []*cobra.Command {
	var commands []*cobra.Command
	for _, action := range actions {
		commands = append(commands, action.Command(a))
	}
	return commands
}

// Command builds the cobra command, with the flag --why and the other flags that the action takes.
func (action ActionCommand) Command(a *App) *cobra.Command {
	cmd := &cobra.Command{Use: action.Use, Short: action.Short, Long: action.Long, Args: cobra.NoArgs}
	if action.Node {
		cmd.Args = cobra.ExactArgs(1)
	}
	req := api.Order{Verb: action.Verb}
	cmd.Flags().StringVar(&req.Why, "why", "", "`reason`, for the history and the log")
	if action.To != "" {
		cmd.Flags().StringVar(&req.To, "to", "", action.To)
		addArgumentForFlag(cmd, "to", "NODE")
	}
	if action.Force != "" {
		cmd.Flags().BoolVar(&req.Force, "force", false, action.Force)
	}
	var flags departureFlags
	if action.Departs {
		flags.addYes(cmd)
	}
	switch action.Verb {
	case api.VerbRemove:
		flags.addOff(cmd)
	case api.VerbLost:
		cmd.Flags().BoolVar(&req.DryRun, "dry-run", false, "only show what becomes of its services")
	}
	var wait *masterWait
	if action.Follow {
		wait = addWaitFlag(cmd, time.Minute)
	}
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (_ Result, err error) {
		if action.Node {
			req.To = args[0]
		}
		c := a.Client()
		if c.Err != nil {
			return Result{}, c.Err
		}
		declaredOff := false
		if action.Departs {
			if declaredOff, err = a.prepareDeparture(cmd, c, req, flags); err != nil {
				return Result{}, err
			}
		}
		if req.DryRun {
			a.SayUnchanged()
			return Result{Changed: true}, nil // Only the request itself tells whether the host is declared off already.
		}
		begin := a.Now()
		done, err := a.SendRequest(cmd.Context(), req)
		done.Unchanged = done.Unchanged && !declaredOff
		result, err := a.ShowDone(done, err)
		if err != nil || !action.Follow || wait.disabled() {
			return result, err
		}
		master, err := wait.awaitOutcome(cmd.Context(), c, done, a.Stderr)
		if err != nil {
			return result, err
		}
		if !done.Unchanged {
			a.PrintMaster(master, begin)
		}
		return result, nil
	})
	return cmd
}

// PrintMaster prints which host is the master, and the time since begin.
func (a *App) PrintMaster(m *api.Master, begin time.Time) {
	elapsed := a.Now().Sub(begin).Round(100 * time.Millisecond)
	fmt.Fprintf(a.Stdout, "%s is the master in term %d, after %v\n", sanitize.Printable(m.Node), m.Term, elapsed)
}

// SendRequest sends a request to the agent in the name of the user who ran sudo, and returns the answer.
func (a *App) SendRequest(ctx context.Context, request api.Order) (api.Done, error) {
	request.By = a.Env("SUDO_USER")
	return a.Client().Do(ctx, request)
}
