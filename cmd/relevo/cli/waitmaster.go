package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// progressInterval is the time between two lines that report the progress of a change of master.
const progressInterval = 15 * time.Second

// masterWait holds how long a command waits for the new master.
type masterWait struct {
	flag  *pflag.Flag   // --wait
	limit time.Duration // its value
	// patience applies without --wait: it limits the time in which no master stops or starts. A slow host needs many
	// minutes to start Kubernetes, and the agents limit each step themselves.
	patience time.Duration
}

// addWaitFlag gives cmd the flag --wait. Without the flag, the command gives up after patience without progress.
func addWaitFlag(cmd *cobra.Command, patience time.Duration) *masterWait {
	w := &masterWait{patience: patience}
	cmd.Flags().DurationVar(&w.limit, "wait", 0, "how long to wait for the new master; "+
		"0 = do not wait (default: while the change is under way)")
	w.flag = cmd.Flags().Lookup("wait")
	return w
}

// disabled reports whether the user has turned waiting off with --wait 0.
func (w *masterWait) disabled() bool { return w.flag.Changed && w.limit <= 0 }

// awaitMaster polls status until a master of a term after oldTerm has a working API, and returns it. Meanwhile it
// writes the current obstacle to progress now and then.
func (w *masterWait) awaitMaster(ctx context.Context, status statusFunc, oldTerm uint64, progress io.Writer) (*api.Master, error) {
	limit := w.patience
	if w.flag.Changed {
		limit = w.limit
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := time.AfterFunc(limit, cancel)
	defer timeout.Stop()
	begin := time.Now()
	lastReport := begin
	obstacle := errors.New("the agent has not answered")
	for {
		s, err := status(ctx)
		switch {
		case err != nil && ctx.Err() != nil: // Keep the previous obstacle, which says more than "canceled".
		case err != nil:
			obstacle = err
		case s.Master != nil && s.Master.Term > oldTerm && s.Master.State == api.MasterServes && s.Master.HasWorkingAPI():
			return s.Master, nil
		case len(s.Problems) > 0:
			obstacle = errors.New(strings.TrimSuffix(s.Problems[0].What+": "+s.Problems[0].Why, ": ")) // Why may be empty.
		default:
			obstacle = errors.New(s.Headline())
		}
		if err == nil && !w.flag.Changed && isChangeUnderWay(s, oldTerm) {
			timeout.Reset(limit)
		}
		if time.Since(lastReport) >= progressInterval {
			lastReport = time.Now()
			fmt.Fprintf(progress, "after %v: %s\n", time.Since(begin).Round(time.Second), sanitize.Printable(obstacle.Error()))
		}
		if !wait.For(ctx, 500*time.Millisecond) {
			return nil, fmt.Errorf("no new master yet: %w; the agents go on, "+
				"and `relevo status --watch` and `relevo explain` show the progress", obstacle)
		}
	}
}

// awaitOutcome waits for the master that follows from the answer to a request. If that has changed nothing, it is the
// present one, which may still be starting.
func (w *masterWait) awaitOutcome(ctx context.Context, c *api.Client, done api.Done, progress io.Writer) (*api.Master, error) {
	if !done.Unchanged {
		return w.awaitMaster(ctx, c.Status, done.Term, progress)
	}
	master, err := w.awaitMaster(ctx, c.Status, done.Term-1, progress)
	if err == nil && done.Plan != nil && master.Node != done.Plan.To {
		err = fmt.Errorf("%s has not stayed the master, and %s has taken over: `relevo history` shows why", done.Plan.To, master.Node)
	}
	return master, err
}

// statusFunc fetches the cluster's status, as [api.Client.Status] does.
type statusFunc = func(context.Context) (api.Status, error)

// isChangeUnderWay reports whether a master is stopping or starting. It is false once more terms have followed oldTerm
// than there are candidates: they then only fail in turn, which could go on for ever.
func isChangeUnderWay(s api.Status, oldTerm uint64) bool {
	if s.Master == nil {
		return false
	}
	candidates := uint64(len(s.Standbys)) + 1
	changing := s.Master.State == api.MasterStarting || s.Master.State == api.MasterStopping
	return changing && s.Master.Term <= oldTerm+candidates
}

// whyOldMasterReturned explains from the history why a switchover that ended oldTerm made the old master, plan.From,
// the master again. It returns "" if the history does not say.
func whyOldMasterReturned(h api.History, plan api.Plan, oldTerm uint64) string {
	var reasons []string
	firstReason := ""
	for _, change := range slices.Backward(h.Changes) { // oldest first
		switch {
		case change.Term > oldTerm+1 && change.Previous != plan.From:
			reasons = append(reasons, fmt.Sprintf("%s got term %d, and did not keep it (%s)", change.Previous, change.Term-1, change.Reason))
		case change.Term == oldTerm+1 && change.Holder == plan.From:
			firstReason = change.Reason
			stored := quorum.Change{Holder: change.Holder, Reason: change.Reason, Notes: change.Notes}
			if why, found := stored.NoStandbyComplete(); found {
				firstReason = "no standby had all the data (" + strings.ReplaceAll(why, "\n", "; ") + ")"
			} else if note := stored.NoteOn(plan.To); note != "" {
				firstReason = "the standby was not chosen (" + note + ")"
			}
		}
	}
	if firstReason != "" {
		reasons = slices.Insert(reasons, 0, firstReason)
	}
	return strings.Join(reasons, "; ")
}

// oldMasterReturnedError returns the error for a switchover after which the old master serves again.
func oldMasterReturnedError(ctx context.Context, c *api.Client, done api.Done, master *api.Master, took time.Duration) error {
	why := "no standby took over"
	if h, err := c.History(ctx); err == nil {
		if reason := whyOldMasterReturned(h, *done.Plan, done.Term); reason != "" {
			why = reason
		}
	}
	return fmt.Errorf("%s, so %s continues as the master, in term %d, after %v; `relevo history` and `relevo explain` show more",
		why, master.Node, master.Term, took)
}

// AwaitMaster waits until any master serves. It gives up when no master has been stopping or starting for patience.
func (a *App) AwaitMaster(ctx context.Context, c *api.Client, patience time.Duration) (*api.Master, error) {
	w := masterWait{patience: patience, flag: new(pflag.Flag)}
	return w.awaitMaster(ctx, c.Status, 0, a.Stderr)
}
