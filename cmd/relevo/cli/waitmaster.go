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
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/legacy"
	"relevo.dev/relevo/agent/util/sanitize"
)

// progressEvery is the pause between two lines that tell how far a change of the master is.
const progressEvery = 15 * time.Second

// masterWait tells how long a command waits for the new master.
type masterWait struct {
	flag  *pflag.Flag   // --wait
	limit time.Duration // its value
	// patience counts without --wait: how long nothing may be under way. A slow board needs many minutes to
	// start Kubernetes, and the agents limit each step themselves.
	patience time.Duration
}

// addWait gives a command the flag --wait.
func addWait(cmd *cobra.Command, patience time.Duration) *masterWait {
	w := &masterWait{patience: patience}
	cmd.Flags().DurationVar(&w.limit, "wait", 0, "how long to wait for the new master; 0 = do not wait (default: while the change is under way)")
	w.flag = cmd.Flags().Lookup("wait")
	return w
}

// off reports whether the person does not want to wait.
func (w *masterWait) off() bool { return w.flag.Changed && w.limit <= 0 }

// until waits until a master of a later term than after has a working API.
func (w *masterWait) until(ctx context.Context, status func(context.Context) (api.Status, error), after uint64, progress io.Writer) (*api.Master, error) {
	limit := w.patience
	if w.flag.Changed {
		limit = w.limit
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	end := time.AfterFunc(limit, cancel)
	defer end.Stop()
	t := time.NewTicker(500 * time.Millisecond)
	defer t.Stop()
	begin, told := time.Now(), time.Now()
	last := errors.New("the agent has not answered")
	for {
		s, err := status(ctx)
		switch {
		case err != nil && ctx.Err() != nil: // the error before tells more than "canceled"
		case err != nil:
			last = err
		case s.Master != nil && s.Master.Term > after && s.Master.State == api.MasterServes && s.Master.API == "ok":
			return s.Master, nil
		case len(s.Problems) > 0:
			last = errors.New(strings.TrimSuffix(s.Problems[0].What+": "+s.Problems[0].Why, ": ")) // not all have a reason
		default:
			last = errors.New(s.Headline())
		}
		if err == nil && !w.flag.Changed && underWay(s, after) {
			end.Reset(limit)
		}
		if time.Since(told) >= progressEvery {
			told = time.Now()
			fmt.Fprintf(progress, "after %v: %s\n", time.Since(begin).Round(time.Second), sanitize.Printable(last.Error()))
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("no new master yet: %w; the agents go on, and `relevo status --watch` and `relevo explain` show the progress", last)
		case <-t.C:
		}
	}
}

// underWay reports whether a master stops or starts. Once there were more terms than candidates, they only fail
// in turn, which could go on for ever.
func underWay(s api.Status, after uint64) bool {
	m := s.Master
	return m != nil && (m.State == api.MasterStarting || m.State == api.MasterStopping) && m.Term <= after+uint64(len(s.Standbys))+1
}

// whyBack tells from the history why the old master of a switchover has a term after the term after; "" = the
// history does not tell.
func whyBack(h api.History, p api.Plan, after uint64) string {
	var failed []string
	instead := ""
	for _, ch := range slices.Backward(h.Changes) { // the newest is the first
		switch {
		case ch.Term > after+1 && ch.Previous != p.From:
			failed = append(failed, fmt.Sprintf("%s got term %d, and did not keep it (%s)", ch.Previous, ch.Term-1, ch.Reason))
		case ch.Term == after+1 && ch.Holder == p.From:
			instead = ch.Reason
			if why, found := legacy.NoStandbyComplete(ch.Reason, p.From); found {
				instead = "no standby had all the data (" + strings.ReplaceAll(why, "\n", "; ") + ")"
			} else if note := lease.NoteOf(ch.Notes, p.To); note != "" {
				instead = "the standby was not chosen (" + note + ")"
			}
		}
	}
	if instead != "" {
		failed = slices.Insert(failed, 0, instead)
	}
	return strings.Join(failed, "; ")
}

// errBack describes a switchover after which the old master, m, is the master again.
func errBack(ctx context.Context, c *api.Client, done api.Done, m *api.Master, took time.Duration) error {
	why := "no standby took over"
	if h, err := c.History(ctx); err == nil {
		if told := whyBack(h, *done.Plan, done.Term); told != "" {
			why = told
		}
	}
	return fmt.Errorf("%s, so %s continues as the master, in term %d, after %v; `relevo history` and `relevo explain` show more", why, m.Node, m.Term, took)
}

// AwaitMaster waits until any master serves. patience is how long nothing may be under way.
func (a *App) AwaitMaster(ctx context.Context, c *api.Client, patience time.Duration) (*api.Master, error) {
	w := masterWait{patience: patience, flag: new(pflag.Flag)}
	return w.until(ctx, c.Status, 0, a.Stderr)
}
