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

// protectingAgent plans a failover for each name, and has an edit for one more service.
type protectingAgent struct{ clitest.Echo }

func (a protectingAgent) Do(ctx context.Context, o api.Order) (api.Done, error) {
	if o.Verb != api.VerbWorkloadsProtect || o.To == "old" {
		return a.Echo.Do(ctx, o)
	}
	edit := &api.Edit{Text: "unpin it", Commands: []string{"kubectl patch"}}
	plan := &api.ProtectionPlan{Services: []api.ServicePlan{{Title: "pinned", Action: api.ProtectNothing, Edit: edit}}}
	for name := range strings.FieldsFuncSeq(o.To, func(r rune) bool { return r == ',' }) {
		plan.Services = append(plan.Services, api.ServicePlan{Title: name, App: name, Action: api.ProtectFailover, CopyHost: "n3", Price: []string{"it costs"}})
	}
	return api.Done{Protection: plan}, nil
}

func TestWorkloadsOrders(t *testing.T) {
	list := server.Answer(api.PathApps, func(context.Context) (api.Apps, error) {
		return api.Apps{Apps: []api.App{{Name: "good", CopyBoard: "n3"}, {Name: "bad", Failed: &api.AppFailure{Why: "no room"}}}}, nil
	})
	env := map[string]string{"RELEVO_SOCKET": apitest.Serve(t, server.Config{Source: protectingAgent{}, Questions: []server.Question{list}})}
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"protect", cli.ExitUsage, "either --all"},
		{"protect good --all", cli.ExitUsage, "either --all"},
		{"protect --all", cli.ExitOK, "pinned: unpin it\n  kubectl patch\n"},
		{"protect bad good --dry-run", cli.ExitOK, "good: it costs"},
		{"protect good -y", cli.ExitOK, "good: copied to n3"},
		{"protect bad good -y", cli.ExitError, "bad: not possible: no room\ngood: copied to n3"},
		{"protect old", cli.ExitError, "too old"},
		{"accept-loss", cli.ExitOK, "to= "},
		{"accept-loss web", cli.ExitOK, "to=web "},
	} {
		code, out, errs := clitest.Run(t, clitest.With(NewWorkloadsCommand), env, strings.Fields("workloads "+c.args)...)
		if code != c.code || !strings.Contains(out+errs, c.want) {
			t.Errorf("%s: %d, %q, %q", c.args, code, out, errs)
		}
	}
}
