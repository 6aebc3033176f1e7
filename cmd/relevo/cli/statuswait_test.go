package cli

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
)

func TestStatusWait(t *testing.T) {
	type answer struct {
		status api.Status
		err    error
	}
	warning := []api.Problem{{Severity: api.Warning}}
	starting := answer{err: api.ErrNotRunning}
	unready := answer{status: api.Status{Survival: &api.Survival{Missing: "n2 does not answer"}}}
	ready := answer{status: api.Status{Survival: &api.Survival{Proven: true}, Problems: warning}}
	for name, c := range map[string]struct {
		args    string
		answers []answer // the last one is repeated
		code    int
		says    string
		err     error
	}{
		"the agent starts":       {"--wait 1m", []answer{starting, unready, starting, ready}, ExitOK, "", nil},
		"the deadline":           {"--wait 1m", []answer{starting, unready}, ExitDegraded, "n2 does not answer", nil},
		"no agent":               {"--wait 1m", []answer{unready, starting}, 0, "", api.ErrNotRunning},
		"once":                   {"--wait 0", []answer{unready, ready}, ExitDegraded, "n2 does not answer", nil},
		"release 8":              {"--wait 1m", []answer{{status: api.Status{Failover: api.Failover{Possible: true}}}}, ExitDegraded, "older release", nil},
		"removed":                {"--wait 1m", []answer{{status: api.Status{Removed: &api.Removed{}}}, ready}, ExitDegraded, "no longer a member", nil},
		"not allowed":            {"--wait 1m", []answer{{err: api.ErrNotAllowed}, ready}, 0, "", api.ErrNotAllowed},
		"without it, any counts": {"", []answer{ready}, ExitDegraded, "", nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var stderr strings.Builder
				w := &survivalWait{app: &App{Stderr: &stderr}}
				w.addFlag(&cobra.Command{})
				if err := w.cmd.ParseFlags(strings.Fields(c.args)); err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				asked := 0
				s, err := w.ask(ctx, func(context.Context) (api.Status, error) {
					next := c.answers[min(asked, len(c.answers)-1)]
					asked++
					return next.status, next.err
				})
				saysRight := strings.Contains(stderr.String(), c.says) && (c.says == "") == (stderr.Len() == 0)
				if !errors.Is(err, c.err) || (err == nil && w.isDegraded(s) != (c.code == ExitDegraded)) || !saysRight {
					t.Errorf("degraded: %v, %v: %s", w.isDegraded(s), err, &stderr)
				}
			})
		})
	}
}
