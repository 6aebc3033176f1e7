package command

import (
	"context"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/apitest"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/cmd/relevo/cli"
	"relevo.dev/relevo/cmd/relevo/cli/clitest"
)

func TestDomainCommands(t *testing.T) {
	list := server.Answer(api.PathDomains, func(context.Context) (api.Domains, error) {
		return api.Domains{Domain: "home", Peerings: []api.Peering{{Domain: "town", State: api.PeeringSilent, Why: "\x1b[2J"}}}, nil
	})
	env := map[string]string{"RELEVO_SOCKET": apitest.Serve(t, server.Config{Source: clitest.Echo{}, Questions: []server.Question{list}})}
	line := peering.Invitation{Secret: make([]byte, 16), CA: make([]byte, 32), Domain: "home", Addrs: []string{"192.0.2.1:7947"}}.Line()
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"domain", cli.ExitDegraded, "silent"},
		{"domain list -o json", cli.ExitDegraded, `"domain": "town"`},
		{"domain accept " + line[:30] + " " + line[30:], cli.ExitOK, "domain-accept to=home"},
		{"domain accept --as ann " + line, cli.ExitOK, "domain-accept to=ann"},
		{"domain accept " + line[:30], cli.ExitError, "copy the whole line"},
		{"domain accept", cli.ExitUsage, "needs LINE:"},
		{"domain invit", cli.ExitUsage, "invite"},
	} {
		code, out, errs := clitest.Run(t, clitest.With(NewDomainCommand), env, strings.Fields(c.args)...)
		if code != c.code || !strings.Contains(out+errs, c.want) || strings.Contains(out, "\x1b") {
			t.Errorf("relevo %s: %d, %q, %q", c.args, code, out, errs)
		}
	}
}
