package steps

import (
	"cmp"
	"context"
	"crypto/rand"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/api"
)

// promote has this host, which leads the job, make another a server.
func (t *task) promote(ctx context.Context) error {
	return t.Until(ctx, func() error {
		_, err := t.Agent.Do(ctx, api.Order{Verb: api.VerbPromote, To: t.Promoted, By: t.By, Why: "it runs a server of k3s"})
		return err
	})
}

// endSetupTokens revokes the tokens that `relevo init` has printed. All hosts that were to join with them have done so.
func (t *task) endSetupTokens(ctx context.Context) error {
	return t.Until(ctx, func() error {
		all, err := t.Agent.Tokens(ctx)
		for _, token := range all.Tokens {
			if err == nil && token.Setup && token.State == api.TokenGood {
				_, err = t.Agent.Do(ctx, api.Order{Verb: api.VerbTokenRevoke, To: token.ID, By: t.By, Why: "the deployment has ended"})
			}
		}
		return err
	})
}

// storedAgentToken returns the token for agents in a server's directory, or "" if they use the server's. k3s then makes
// that file a link to the other.
func storedAgentToken(dataDir string) string {
	read := func(name string) string {
		return strings.TrimSpace(step.ReadText(filepath.Join(dataDir, "server", name)))
	}
	if token := read("agent-token"); token != read("token") {
		return token
	}
	return ""
}

// agentToken returns the token for agents of a new unit of the server. Without one each worker would get the server's,
// which opens all keys of Kubernetes. A cluster that exists keeps what it has, since its agents know only that.
func (t *task) agentToken(dataDir string, master api.K3sKeys) string {
	if t.First && !step.Exists(filepath.Join(dataDir, "server", "token")) {
		return strings.ToLower(rand.Text())
	}
	return cmp.Or(master.AgentToken, storedAgentToken(dataDir))
}
