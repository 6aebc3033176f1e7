package controlplane

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/systemd"
)

// TestTokens checks that a finding has the reason and the line to change, and never the token.
func TestTokens(t *testing.T) {
	const server, agents, wrong = "5erver-5ecret", "4gents-5ecret", "wr0ng-5ecret"
	for _, tt := range []struct {
		name        string
		config, env string // the configuration and the environment of the server
		node        string // the agents' secret on the master
		what, do    string // "" = all is well
		shared      bool
	}{
		{name: "none", node: server},
		{name: "the same", config: "token: " + server, node: server},
		{name: "another", config: "token: " + wrong, node: server,
			what: "k3s.service has another token than the master (DIR/etc/config.yaml line 1): it could not open the datastore", do: "remove it there: then k3s takes"},
		{name: "the agents' own", env: "K3S_TOKEN=" + agents, node: agents,
			what: "another token than the master (K3S_TOKEN in DIR/server.env)", do: "remove it there: then k3s takes"},
		{name: "in a file that both read", config: "token: " + agents, node: agents, shared: true,
			what: "another token than the master (DIR/etc/config.yaml line 1)", do: "K3S_TOKEN in /etc/systemd/system/k3s-agent.service.env"},
		{name: "no agent-token", node: agents,
			what: "does not have the agent-token of the master's k3s: it would refuse every agent", do: "write `agent-token: THE-ONE-OF-THE-MASTER'S-K3S` into DIR/etc/config.yaml"},
		{name: "another agent-token", config: "agent-token: " + wrong, node: agents,
			what: "another agent-token than the master (DIR/etc/config.yaml line 1)", do: "write the master's agent-token there"},
		{name: "an agent-token too many", env: "K3S_AGENT_TOKEN=" + wrong, node: server,
			what: "the master's k3s has none (K3S_AGENT_TOKEN in DIR/server.env)", do: "remove it there"},
		{name: "a file that is not there", config: "token-file: /gone/token", node: server,
			what: "k3s.service would not start: DIR/etc/config.yaml line 1: there is no file /gone/token", do: "remove the line"},
	} {
		h := newK3sHost(t)
		h.write("etc/config.yaml", tt.config+"\n")
		e := h.units["k3s.service"]
		e.EnvironmentFiles = []string{h.write("server.env", tt.env+"\n")}
		h.units["k3s.service"] = e
		if tt.shared {
			e = h.units["k3s-agent.service"]
			e.Environment, e.EnvironmentFiles = h.units["k3s.service"].Environment, nil
			h.units["k3s-agent.service"] = e
		}
		got := NewInspector(h.cfg).CheckMasterFiles(t.Context(), func(path string) ([]byte, error) {
			switch path {
			case filepath.Join(h.cfg.DataDir, "server/token"):
				return []byte("K10" + strings.Repeat("c0", 32) + "::server:" + server + "\n"), nil
			case filepath.Join(h.cfg.DataDir, "server/cred/passwd"):
				return fmt.Appendf(nil, "%s,node,node,k3s:agent\n%s,server,server,k3s:server\n", tt.node, server), nil
			}
			return nil, fs.ErrNotExist
		})
		said := strings.ReplaceAll(fmt.Sprintf("%+v", got), h.dir, "DIR")
		switch {
		case tt.what == "":
			if got != nil {
				t.Errorf("%s: %s", tt.name, said)
			}
		case len(got) != 1 || !got[0].Blocks || !strings.Contains(said, tt.what) || !strings.Contains(said, tt.do):
			t.Errorf("%s: %s\nwant %s: %s", tt.name, said, tt.what, tt.do)
		}
		if strings.Contains(said, "5ecret") {
			t.Errorf("%s shows a token: %s", tt.name, said)
		}
	}
}

// TestTokensNotKnown checks that nothing is compared without a copy, or with another kind of
// control plane.
func TestTokensNotKnown(t *testing.T) {
	h := newK3sHost(t)
	h.write("etc/config.yaml", "token: x\n")
	none := func(string) ([]byte, error) { return nil, fs.ErrNotExist }
	if got := NewInspector(h.cfg).CheckMasterFiles(t.Context(), none); got != nil {
		t.Errorf("without a copy: %+v", got)
	}
	token := func(string) ([]byte, error) { return []byte("K10::server:s,node\n"), nil }
	if got := NewInspector(h.cfg).CheckMasterFiles(t.Context(), token); len(got) != 1 {
		t.Errorf("with one: %+v", got)
	}
	h.cfg.Kind = "units"
	if got := NewInspector(h.cfg).CheckMasterFiles(t.Context(), token); got != nil {
		t.Errorf("kind units: %+v", got)
	}
	h.cfg.Kind = config.KindK3s
	h.units["k3s.service"] = systemd.Exec{}
	if got := NewInspector(h.cfg).CheckMasterFiles(t.Context(), token); got != nil {
		t.Errorf("without the unit: %+v", got)
	}
}

// TestTokenMayNotBeRead checks that a file which relevo may not read does not block a takeover.
func TestTokenMayNotBeRead(t *testing.T) {
	if f := unreadableToken("k3s.service", fmt.Errorf("config.yaml line 1: /root/token: %w", fs.ErrPermission)); f.Blocks || !strings.Contains(f.What, "cannot tell whether") {
		t.Errorf("%+v", f)
	}
}
