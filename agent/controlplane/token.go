package controlplane

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/controlplane/k3s"
)

// checkTokens compares the tokens in the configuration of k3s on this host with the secrets in the copy of the master's
// identity, which readCopy reads by path. With a different server token, k3s exits at its start, because it cannot
// decrypt the datastore. With a different agent token, it refuses every k3s agent that starts.
func (i *Inspector) checkTokens(ctx context.Context, readCopy func(path string) ([]byte, error)) []Obstacle {
	unit := i.cfg.Units[0]
	server := i.readSettings(ctx, unit)
	token, err := readCopy(filepath.Join(i.cfg.DataDir, "server/token"))
	if server == nil || err != nil {
		return nil // Look reports a bad unit, and a standby without a complete identity is not ready anyway
	}
	passwd, _ := readCopy(filepath.Join(i.cfg.DataDir, "server/cred/passwd")) // the identity may lack cred
	stored, err := k3s.ReadStoredSecrets(token, passwd)
	if err != nil {
		return []Obstacle{{What: "the master's token files are damaged: " + err.Error(), Do: "look at that file on the master, below " + i.cfg.DataDir}}
	}
	configured, err := server.Tokens("/")
	if err != nil {
		return []Obstacle{unreadableToken(unit, err)}
	}
	var agentUnit, agentFrom string
	for _, standbyUnit := range i.cfg.StandbyUnits {
		if agent := i.readSettings(ctx, standbyUnit); agent != nil {
			agentTokens, _ := agent.Tokens("/")
			agentUnit = standbyUnit
			agentFrom = agentTokens.ServerFrom
		}
	}
	// agentFrom and ServerFrom tell where each unit gets its token. Equal texts mean a shared token only if they name a
	// file, and so have a slash: "the unit's arguments" are different ones for each unit.
	sharesToken := agentFrom == configured.ServerFrom && strings.Contains(agentFrom, "/")
	if !sharesToken {
		agentUnit = ""
	}
	return compareTokens(unit, agentUnit, server, configured, stored)
}

// unreadableToken returns the obstacle for a token file that cannot be read. A denied permission does not block,
// because relevo's unit has no access to home directories, but k3s has.
func unreadableToken(unit string, err error) Obstacle {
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

// compareTokens compares the configured tokens of a k3s server with the secrets that the master has stored, and returns
// an obstacle that names the line to remove or change. sharingAgentUnit is the unit of the k3s agent if it reads its
// token from the same place as the server, and else "". No obstacle contains any part of a token.
func compareTokens(unit, sharingAgentUnit string, server *k3s.Settings, configured k3s.Tokens, stored k3s.StoredSecrets) []Obstacle {
	block := func(what, do string) []Obstacle { return []Obstacle{{Blocks: true, What: what, Do: do}} }
	const refused = ": it would refuse every agent that starts after a failover"
	switch {
	case !configured.CanDecrypt(stored) && configured.Server == "":
		return block("the master's k3s runs with the token of an agent, and "+unit+" has none: it could not open the datastore", k3s.AdviseServer(server, "token: THE-ONE-OF-THE-MASTER'S-K3S"))
	case !configured.CanDecrypt(stored) && sharingAgentUnit != "":
		return block(unit+" has another token than the master ("+configured.ServerFrom+"): it could not open the datastore",
			"remove it there, and give it only to the agent, as K3S_TOKEN in /etc/systemd/system/"+sharingAgentUnit+".env; the server takes the master's token from the replica")
	case !configured.CanDecrypt(stored):
		return block(unit+" has another token than the master ("+configured.ServerFrom+"): it could not open the datastore", "remove it there: then k3s takes the master's token from the replica")
	case configured.AcceptsAgents(stored):
		return nil
	case configured.Agents == "":
		return block(unit+" does not have the agent-token of the master's k3s"+refused, k3s.AdviseServer(server, "agent-token: THE-ONE-OF-THE-MASTER'S-K3S"))
	case stored.HasAgentToken():
		return block(unit+" has another agent-token than the master ("+configured.AgentsFrom+")"+refused, "write the master's agent-token there")
	}
	return block(unit+" has an agent-token, and the master's k3s has none ("+configured.AgentsFrom+")"+refused, "remove it there")
}
