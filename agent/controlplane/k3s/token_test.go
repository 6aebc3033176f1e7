package k3s

import (
	"strings"
	"testing"

	"relevo.dev/relevo/systemd"
)

var ca = strings.Repeat("c0", 32)

// TestTokenFits expects what k3s v1.21.3 did with each form of a token. It encrypts with the
// secret in the token. The stored password of agents is that of the server, unless agents have
// their own.
func TestTokenFits(t *testing.T) {
	long := func(user, secret string) string { return "K10" + ca + "::" + user + ":" + secret }
	for _, tt := range []struct {
		name          string
		token         string // as stored, in server/token
		node          string // in server/cred/passwd
		told          Tokens
		opens, admits bool
		ownForAgents  bool
	}{
		{"none", long("server", "s"), "s", Tokens{}, true, true, false},
		{"the same", long("server", "s"), "s", Tokens{Server: "s"}, true, true, false},
		{"the same, as the master shows it", long("server", "s"), "s", Tokens{Server: long("server", "s")}, true, true, false},
		{"the same, without the CA", long("server", "s"), "s", Tokens{Server: "K10::server:s"}, true, true, false},
		{"the same, as an agent's", long("server", "s"), "s", Tokens{Server: long("node", "s")}, true, true, false},
		{"another", long("server", "s"), "s", Tokens{Server: "x"}, false, false, false},
		{"its beginning", long("server", "secret"), "secret", Tokens{Server: "secre"}, false, false, false},
		{"a colon is part of a short one", long("server", "user:s"), "user:s", Tokens{Server: "user:s"}, true, true, false},
		{"and counts", long("server", "s"), "s", Tokens{Server: "user:s"}, false, false, false},
		{"cut off", long("server", "s"), "s", Tokens{Server: "K10" + ca[:20] + "::server:s"}, false, false, false},
		{"without a secret", long("server", "s"), "s", Tokens{Server: "K10" + ca + "::server:"}, false, false, false},

		{"the agents' own is missing", long("server", "s"), "a", Tokens{}, true, false, true},
		{"the agents' own", long("server", "s"), "a", Tokens{Agents: "a"}, true, true, true},
		{"the agents' own, as the master shows it", long("server", "s"), "a", Tokens{Server: "s", Agents: long("node", "a")}, true, true, true},
		{"the agents' own, for the server", long("server", "s"), "a", Tokens{Server: "a"}, false, true, true},
		{"another one for agents", long("server", "s"), "a", Tokens{Agents: "b"}, true, false, true},
		{"one for agents, and the master has none", long("server", "s"), "s", Tokens{Agents: "b"}, true, false, false},
		{"the agents are not known", long("server", "s"), "", Tokens{Agents: "b"}, true, true, false},

		// The master was started with the token of its agents: the whole text is its password.
		{"a master with an agent's token, none", long("server", long("node", "s")), "s", Tokens{}, false, true, false},
		{"a master with an agent's token, the same", long("server", long("node", "s")), "s", Tokens{Server: long("node", "s")}, true, true, false},
	} {
		passwd := ""
		if tt.node != "" {
			passwd = tt.node + ",node,node,k3s:agent\nother,server,server,k3s:server\n"
		}
		k, err := ReadStoredSecrets([]byte(tt.token+"\n"), []byte(passwd))
		if err != nil {
			t.Errorf("%s: %v", tt.name, err)
		}
		if o, a := tt.told.CanDecrypt(k), tt.told.AcceptsAgents(k); o != tt.opens || a != tt.admits || k.HasAgentToken() != tt.ownForAgents {
			t.Errorf("%s: opens %v, admits %v, agents have their own %v", tt.name, o, a, k.HasAgentToken())
		}
	}
}

// TestReadKeptRefuses checks that no error quotes the files.
func TestReadKeptRefuses(t *testing.T) {
	for name, f := range map[string][2]string{
		"an empty token":      {"\n", "hidden,node,node,k3s:agent\n"},
		"a token cut off":     {"K10hidden", "hidden,node,node,k3s:agent\n"},
		"a list of one":       {"K10::server:hidden", "hidden\n"},
		"a quote that is one": {"K10::server:hidden", "hid\"den,node\n"},
	} {
		if k, err := ReadStoredSecrets([]byte(f[0]), []byte(f[1])); err == nil || strings.Contains(err.Error(), "hid") {
			t.Errorf("%s: %+v, %v", name, k, err)
		}
	}
}

// TestTokens checks that a token file wins over a token, and must exist.
func TestTokens(t *testing.T) {
	for _, tt := range []struct {
		name, config, env string
		want              Tokens
		err               string
	}{
		{"nothing", "", "", Tokens{}, ""},
		{"config.yaml", "token: s\nagent-token: a\n", "K3S_TOKEN=old\n", Tokens{"s", "a", ConfigFile + " line 1", ConfigFile + " line 2"}, ""},
		{"the environment", "", "K3S_TOKEN='s'\n", Tokens{Server: "s", ServerFrom: "K3S_TOKEN in /k3s.env"}, ""},
		{"an older name", "", "K3S_CLUSTER_SECRET=s\n", Tokens{Server: "s", ServerFrom: "K3S_CLUSTER_SECRET in /k3s.env"}, ""},
		{"a file", "token: s\ntoken-file: /t\n", "", Tokens{Server: "filed", ServerFrom: ConfigFile + " line 2"}, ""},
		{"a file that is not there", "agent-token-file: /gone\n", "", Tokens{AgentsFrom: ConfigFile + " line 1"}, ConfigFile + " line 1: there is no file /gone, and k3s waits for it"},
	} {
		root := host(t, map[string]string{ConfigFile: tt.config, "/k3s.env": tt.env, "/t": " filed\n"})
		s, err := Read(root, systemd.Exec{Args: []string{"server"}, EnvironmentFiles: []string{"/k3s.env"}})
		if err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		got, err := s.Tokens(root)
		if got != tt.want || (err == nil) != (tt.err == "") || err != nil && err.Error() != tt.err {
			t.Errorf("%s: %+v, %v", tt.name, got, err)
		}
	}
}

// TestErrorsHideSecrets checks that an error about a line with a token does not contain the
// token.
func TestErrorsHideSecrets(t *testing.T) {
	for _, tt := range []struct{ config, args, want string }{
		{"token:hidden\n", "", "a blank is missing after the colon: write `token: …`"},
		{"datastore-endpoint:mysql://u:hidden@h/db\n", "", "write `datastore-endpoint: …`"},
		{"token: *hidden\n", "", "line 1: a value that begins with * or & needs quotes"},
		{"token: hidden: x\n", "", "line 1"},
		{"token: {hidden: x}\n", "", "token: a text or a list of texts is needed here"},
		{"", " --token= hidden", `"…" belongs to no flag`},
		{"", " -t= hidden", `"…" belongs to no flag`},
		{"", " token=hidden", `"…" belongs to no flag`},
	} {
		_, err := Read(host(t, map[string]string{ConfigFile: tt.config}), run("server"+tt.args))
		if err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%q%s: %v", tt.config, tt.args, err)
		}
	}
}
