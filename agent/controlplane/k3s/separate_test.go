package k3s

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/systemd"
)

// carryOut writes a plan below root, and returns what systemd then starts for the server.
func carryOut(t testing.TB, root string, p Plan, server systemd.Exec) systemd.Exec {
	t.Helper()
	put := func(path string, do func(full string) error) {
		full := hostPath(root, path)
		if err := os.MkdirAll(filepath.Dir(full), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := do(full); err != nil {
			t.Fatal(err)
		}
	}
	for path, text := range p.Files {
		put(path, func(full string) error { return os.WriteFile(full, text, 0o600) })
		for line := range strings.Lines(string(text)) {
			if v, is := strings.CutPrefix(line, "Environment="); is {
				server.Environment = append(server.Environment, strings.TrimSpace(v))
			}
		}
	}
	for path, to := range p.Links {
		put(path, func(full string) error { return os.Symlink(to, full) })
	}
	return server
}

// TestSeparateAfterCut: a run that ended after its first file can be repeated.
func TestSeparateAfterCut(t *testing.T) {
	root := t.TempDir()
	wish := FlagValue{"tls-san", "10.0.0.100"}
	first, err := Separate(root, "k3s.service", &Settings{file: ConfigFile}, wish)
	if err != nil {
		t.Fatal(err)
	}
	carryOut(t, root, Plan{Files: map[string][]byte{ServerFile: first.Files[ServerFile]}}, systemd.Exec{})
	second, err := Separate(root, "k3s.service", &Settings{file: ConfigFile}, wish)
	if err != nil || !slices.Equal(second.Paths(), first.Paths()) {
		t.Errorf("the second run writes %v, the first %v: %v", second.Paths(), first.Paths(), err)
	}
}

func TestSeparate(t *testing.T) {
	const conf = "/etc/rancher/k3s/config.yaml"
	vip := []FlagValue{{"tls-san", "10.0.0.100"}, {"advertise-address", "10.0.0.100"}}
	for name, c := range map[string]struct {
		files  map[string]string
		args   string
		wishes []FlagValue
		config string // what is left of config.yaml
		server string // what the server's own file says, behind the head
		get    map[string]string
		fails  string
	}{
		"as the manual had it": {map[string]string{own: "# my node\nnode-ip: 10.0.0.1\n\n# for kubectl\ntls-san: [10.0.0.100] # the virtual IP\nadvertise-address: 10.0.0.100\n\n# mine\nnode-name: n1\n"}, "server", vip,
			"# my node\nnode-ip: 10.0.0.1\n\n\n# mine\nnode-name: n1\n", "# for kubectl\ntls-san: [10.0.0.100] # the virtual IP\nadvertise-address: 10.0.0.100\n", map[string]string{"node-ip": "10.0.0.1", "tls-san": "10.0.0.100"}, ""},
		"a new virtual IP": {map[string]string{own: "tls-san:\n  - pi.lan\n  # - old.lan\n  - 10.0.0.9\nadvertise-address: 10.0.0.9\nnode-name: n1"}, "server", vip,
			"node-name: n1\n", "tls-san:\n  - pi.lan\n  # - old.lan\n  - 10.0.0.9\ntls-san+: [10.0.0.100]\nadvertise-address: 10.0.0.100\n", map[string]string{"tls-san": "pi.lan,10.0.0.9,10.0.0.100", "advertise-address": "10.0.0.100", "node-name": "n1"}, ""},
		"no file at all": {nil, "server", vip, "# What k3s is told on this node, as server and as agent.\n", "tls-san: [10.0.0.100]\nadvertise-address: 10.0.0.100\n", nil, ""},
		"nothing there":  {nil, "server", append(vip, FlagValue{"node-ip", "10.0.0.1"}), "node-ip: 10.0.0.1\n", "tls-san: [10.0.0.100]\nadvertise-address: 10.0.0.100\n", map[string]string{"node-ip": "10.0.0.1"}, ""},
		"a folder beside": {map[string]string{own: "disable: traefik\n", own + ".d/10.yaml": "disable+: [servicelb]\nnode-name: n1\n", own + ".d/20.yaml": "node-ip: 10.0.0.1\n"}, "server", nil,
			"", "disable: traefik\ndisable+: [servicelb]\n", map[string]string{"disable": "traefik,servicelb", "node-name": "n1", "node-ip": "10.0.0.1"}, ""},
		"a file of its own": {map[string]string{own: "tls-san: x\nnode-name: n1\n", "etc/s.yaml": "tls-san: pi.lan\n"}, "server -c /etc/s.yaml", append(vip, FlagValue{"node-ip", "10.0.0.1"}),
			"node-name: n1\nnode-ip: 10.0.0.1\n", "", map[string]string{"tls-san": "pi.lan,10.0.0.100", "advertise-address": "10.0.0.100", "node-ip": "10.0.0.1"}, ""},
		"nothing to do":       {map[string]string{own: "node-name: n1\n"}, "server --tls-san 10.0.0.100 --advertise-address=10.0.0.100", vip, "node-name: n1\n", "", nil, ""},
		"the arguments win":   {map[string]string{own: "node-name: n1\n"}, "server --advertise-address=10.0.0.9", vip, "", "", nil, "the unit's arguments say --advertise-address=10.0.0.9"},
		"in one line":         {map[string]string{own: "{node-name: n1, tls-san: x}\n"}, "server", nil, "", "", nil, "written in a way that relevo cannot take apart"},
		"an anchor":           {map[string]string{own: "tls-san: &x [a]\nnode-ip: *x\n"}, "server", nil, "", "", nil, "cannot take apart"},
		"broken":              {map[string]string{own: "tls-san:x\n"}, "server", nil, "", "", nil, "line 1: a blank is missing"},
		"something is there":  {map[string]string{own: "tls-san: x\n", "etc/rancher/k3s/server.yaml": "a: b\n"}, "server", nil, "", "", nil, "server.yaml is there already"},
		"a text over lines":   {map[string]string{own: "tls-san: >\n  a,\n\n  # b\n\nnode-name: n1\n"}, "server", nil, "", "", nil, "cannot take apart"},
		"with a mark":         {map[string]string{own: "\ufefftls-san: x\nnode-name: n1\n"}, "server", nil, "node-name: n1\n", "tls-san: x\n", nil, ""},
		"line ends of a Mac":  {map[string]string{own: "tls-san: x\rnode-name: n1\r"}, "server", nil, "", "", nil, "cannot take apart"},
		"the environment's":   {map[string]string{own: "tls-san: x\n", "etc/default/k3s": "K3S_CONFIG_FILE=" + conf + "\n"}, "server", nil, "", "", nil, "K3S_CONFIG_FILE in /etc/default/k3s names"},
		"documents, one read": {map[string]string{own: "---\nnode-name: n1\ntls-san: x\n---\na: b\n"}, "server", nil, "---\nnode-name: n1\n---\na: b\n", "tls-san: x\n", nil, ""},
	} {
		t.Run(name, func(t *testing.T) {
			root := host(t, c.files)
			was, _ := Read(root, run(c.args))
			p, err := Separate(root, "k3s.service", was, c.wishes...)
			if c.fails != "" {
				if err == nil || !strings.Contains(err.Error(), c.fails) {
					t.Errorf("%v", err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if last := p.Paths(); len(p.Moved) > 0 && !strings.HasPrefix(last[len(last)-1], conf) {
				t.Errorf("it loses its settings before the server has them: %v", last)
			}
			unit := carryOut(t, root, p, run(c.args))
			text, _ := os.ReadFile(hostPath(root, conf))
			if string(text) != c.config {
				t.Errorf("config.yaml is %q", text)
			}
			if _, mine, _ := strings.Cut(string(p.Files[ServerFile]), "beside.\n"); mine != c.server {
				t.Errorf("the server's is %q", mine)
			}
			now, err := Read(root, unit)
			if err != nil {
				t.Fatal(err)
			}
			for flag, want := range c.get {
				if got := now.Get(flag); got != want {
					t.Errorf("the server's %s is %q, not %q", flag, got, want)
				}
			}
			agent, err := Read(root, run("agent"))
			if err != nil || len(agent.serverOnlySettings()) > 0 || agent.Get("node-ip") != now.Get("node-ip") {
				t.Errorf("%v: the agent is told %v, node-ip %s", err, agent.serverOnlySettings(), agent.Get("node-ip"))
			}
			if advice := AdviseNode(now, "node-ip: x"); strings.Contains(advice, "the server reads only the second") != (name == "a file of its own") {
				t.Error(advice)
			}
			if again, err := Separate(root, "k3s.service", now, c.wishes...); err != nil || !again.Empty() {
				t.Errorf("once more: %v %q", err, again.Files)
			}
		})
	}
}

// FuzzSeparate checks that no file changes the settings of the server, and that the agent keeps
// those that it knows.
func FuzzSeparate(f *testing.F) {
	f.Add("# a\ntls-san: [x]\n# b\nnode-name: n\n", "disable+: y\n")
	f.Add("d: /x\n\ncluster-init: no\nkubelet-arg:\n- a\n# c\n- b\n", "")
	f.Add("a: |\n b\n# c\ntls-san: |\n\n  x\n", "...\n")
	f.Fuzz(func(t *testing.T, config, more string) {
		root := host(t, map[string]string{own: config, own + ".d/a.yaml": more})
		was, err := Read(root, run("server"))
		if err != nil {
			return
		}
		p, err := Separate(root, "k3s.service", was)
		if err != nil || p.Empty() {
			return
		}
		now, err := Read(root, carryOut(t, root, p, run("server")))
		if err != nil {
			t.Fatal(err)
		}
		for _, flag := range slices.Sorted(maps.Keys(flagKinds)) {
			if was.Get(flag) != now.Get(flag) {
				t.Errorf("%s was %q, and is %q", flag, was.Get(flag), now.Get(flag))
			}
		}
		if agent, err := Read(root, run("agent")); err != nil || len(agent.serverOnlySettings()) > 0 {
			t.Errorf("%v %v", err, agent.serverOnlySettings())
		}
	})
}
