package command

import (
	"context"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/apitest"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/cmd/relevo/cli"
	"relevo.dev/relevo/cmd/relevo/cli/clitest"
)

// TestNotifyCommands: the fake prints those fields of a request that an agent logs.
func TestNotifyCommands(t *testing.T) {
	list := server.Answer(api.PathNotifications, func(context.Context) (api.Notifications, error) {
		return api.Notifications{Sender: "pi1", Targets: []api.NotifyTarget{{ID: "3fa91c", Kind: "mail", Error: "refused\x1b[2J"}}}, nil
	})
	env := map[string]string{"RELEVO_SOCKET": apitest.Serve(t, server.Config{Source: clitest.Echo{}, Questions: []server.Question{list}})}
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"notify", cli.ExitDegraded, "refused"},
		{"notify list -o json", cli.ExitDegraded, `"sender": "pi1"`},
		{"notify add ntfy://pi/s3cret --yes", cli.ExitOK, "notify-add to=ntfy at pi "},
		{"notify add --heartbeat ntfy://pi/s3cret", cli.ExitError, "a heartbeat needs"},
		{"notify test", cli.ExitOK, "notify-test to= "},
		{"notify remove ntfy://pi/s3cret --yes", cli.ExitOK, "notify-remove to= "},
		{"notify remove 3fa91c", cli.ExitOK, "to=3fa91c"},
		{"notify remove", cli.ExitUsage, "TARGET"},
	} {
		code, out, errs := clitest.Run(t, clitest.With(NewNotifyCommand), env, strings.Fields(c.args)...)
		if code != c.code || !strings.Contains(out+errs, c.want) || strings.Contains(out, "\x1b") || strings.Contains(out+errs, "s3cret") {
			t.Errorf("relevo %s: %d, %q, %q", c.args, code, out, errs)
		}
	}
}
