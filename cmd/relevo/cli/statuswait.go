package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// survivalPoll is the pause between two questions. Each makes the agent ask all members.
const survivalPoll = time.Second

// survivalWait is the flag --wait of `relevo status`.
type survivalWait struct {
	app   *App
	cmd   *cobra.Command
	limit time.Duration
}

func (w *survivalWait) addFlag(cmd *cobra.Command) {
	w.cmd = cmd
	cmd.Flags().DurationVar(&w.limit, "wait", 0, "wait this long until the cluster would survive its master; 0 = ask once")
}

func (w *survivalWait) enabled() bool { return w.cmd.Flags().Changed("wait") }

// ask returns the status. With --wait it first waits, and at the deadline writes what is missing.
func (w *survivalWait) ask(ctx context.Context, status statusFunc) (api.Status, error) {
	if !w.enabled() {
		return status(ctx)
	}
	s, err := awaitSurvival(ctx, status, w.limit)
	if missing := missingForSurvival(s); err == nil && missing != "" {
		fmt.Fprintf(w.app.Stderr, "relevo: the cluster is not known to survive its master: %s\n", sanitize.Printable(missing))
	}
	return s, err
}

// isDegraded decides the exit code of `relevo status`. With --wait, other problems do not count.
func (w *survivalWait) isDegraded(s api.Status) bool {
	if w.enabled() {
		return missingForSurvival(s) != ""
	}
	return s.Verdict() != api.StateOK
}

// awaitSurvival asks until the cluster would survive its master, limit has passed, or waiting cannot help. It returns
// the last result. The limit cancels no question, since its answer tells what is missing.
func awaitSurvival(ctx context.Context, status statusFunc, limit time.Duration) (api.Status, error) {
	deadline := time.Now().Add(limit)
	for {
		s, err := status(ctx)
		survives := err == nil && missingForSurvival(s) == ""
		hopeless := errors.Is(err, api.ErrNotAllowed) || s.Removed != nil
		if survives || hopeless || !time.Now().Before(deadline) {
			return s, err
		}
		if !wait.For(ctx, min(survivalPoll, time.Until(deadline))) {
			return s, ctx.Err()
		}
	}
}

// missingForSurvival returns why the cluster is not known to survive its master; "" = it is.
func missingForSurvival(s api.Status) string {
	switch {
	case s.Removed != nil:
		return s.Node + " is no longer a member"
	case s.Survival == nil:
		return "the agent of " + s.Node + " is of an older release: upgrade and restart it"
	}
	return s.Survival.Missing
}
