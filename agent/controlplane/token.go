package controlplane

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/controlplane/k3s"
)

// checkTokens compares the tokens in the configuration of k3s on this host with the secrets in the
// master's identity, which kept reads by path. With another server token k3s exits at its
// start, because it cannot read the datastore. With another token for agents it refuses every
// agent that starts.
func (i *Inspector) checkTokens(ctx context.Context, kept func(path string) ([]byte, error)) []Obstacle {
	unit := i.cfg.Units[0]
	server := i.readSettings(ctx, unit)
	token, err := kept(filepath.Join(i.cfg.DataDir, "server/token"))
	if server == nil || err != nil {
		return nil // Look reports a bad unit, and a standby without a complete identity is not ready anyway
	}
	passwd, _ := kept(filepath.Join(i.cfg.DataDir, "server/cred/passwd")) // the identity may lack cred
	has, err := k3s.ReadStoredSecrets(token, passwd)
	if err != nil {
		return []Obstacle{{What: "the master's token files are damaged: " + err.Error(), Do: "look at that file on the master, below " + i.cfg.DataDir}}
	}
	told, err := server.Tokens("/")
	if err != nil {
		return []Obstacle{unreadToken(unit, err)}
	}
	agentUnit, agentFrom := "", ""
	for _, u := range i.cfg.StandbyUnits {
		if agent := i.readSettings(ctx, u); agent != nil {
			t, _ := agent.Tokens("/")
			agentUnit, agentFrom = u, t.ServerFrom
		}
	}
	if agentFrom != told.ServerFrom || !strings.Contains(agentFrom, "/") { // each unit has its own arguments
		agentUnit = ""
	}
	return judgeTokens(unit, agentUnit, server, told, has)
}

// unreadToken returns the finding for a token file that cannot be read. The unit of relevo has
// no access to home directories, but k3s has.
func unreadToken(unit string, err error) Obstacle {
	if errors.Is(err, fs.ErrPermission) {
		return Obstacle{What: "cannot tell whether " + unit + " has the master's token, because relevo may not read it: " + oneLine(err), Do: "move the file to /etc/rancher"}
	}
	return Obstacle{Blocks: true, What: unit + " would not start: " + oneLine(err), Do: "put the file there, or remove the line"}
}

// readSettings returns the settings of a k3s unit; nil = they cannot be read.
func (i *Inspector) readSettings(ctx context.Context, unit string) *k3s.Settings {
	state, err := i.cfg.Systemd.State(ctx, unit)
	if err != nil || state.Exec.Path == "" {
		return nil
	}
	s, err := k3s.Read("/", state.Exec)
	if err != nil {
		return nil
	}
	return s
}

// judgeTokens tells which line must go or change. sharing is the unit of the agent if it reads
// its token from the same place. No finding contains any part of a token.
func judgeTokens(unit, sharing string, server *k3s.Settings, told k3s.Tokens, has k3s.StoredSecrets) []Obstacle {
	block := func(what, do string) []Obstacle { return []Obstacle{{Blocks: true, What: what, Do: do}} }
	const refused = ": it would refuse every agent that starts after a failover"
	switch {
	case !told.Opens(has) && told.Server == "":
		return block("the master's k3s runs with the token of an agent, and "+unit+" has none: it could not open the datastore", k3s.AdviseServer(server, "token: THE-ONE-OF-THE-MASTER'S-K3S"))
	case !told.Opens(has) && sharing != "":
		return block(unit+" has another token than the master ("+told.ServerFrom+"): it could not open the datastore",
			"remove it there, and give it only to the agent, as K3S_TOKEN in /etc/systemd/system/"+sharing+".env; the server takes the master's token from the replica")
	case !told.Opens(has):
		return block(unit+" has another token than the master ("+told.ServerFrom+"): it could not open the datastore", "remove it there: then k3s takes the master's token from the replica")
	case told.Admits(has):
		return nil
	case told.Agents == "":
		return block(unit+" does not have the agent-token of the master's k3s"+refused, k3s.AdviseServer(server, "agent-token: THE-ONE-OF-THE-MASTER'S-K3S"))
	case has.HasAgentToken():
		return block(unit+" has another agent-token than the master ("+told.AgentsFrom+")"+refused, "write the master's agent-token there")
	}
	return block(unit+" has an agent-token, and the master's k3s has none ("+told.AgentsFrom+")"+refused, "remove it there")
}
