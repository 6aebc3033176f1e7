package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/kept"
	"relevo.dev/relevo/agent/setup/uninstall"
	"relevo.dev/relevo/systemd"
)

// TestPurgeK3sFiles lets `init` take k3s's settings apart, and postrm put them together again. The k3s that goes on
// has to start, with the settings that it had.
func TestPurgeK3sFiles(t *testing.T) {
	text, err := os.ReadFile("../../packaging/postrm")
	if err != nil {
		t.Fatal(err)
	}
	functions, _, _ := strings.Cut(string(text), "case \"$1\" in")
	const dropIn = "/etc/systemd/system/k3s.service.d/40-config.conf"
	const usual = "# kitchen\nnode-name: pi1\ndisable:\n- traefik\ntls-san:\n  - pi.lan\nnode-label: [a=b]"
	for name, c := range map[string]struct {
		config, later string // config.yaml before init, and what a person adds to it afterwards
		server        bool   // the server goes on here
		uninstalled   bool
		stays         bool
	}{
		"the last master":       {config: usual, server: true},
		"a document's mark":     {config: "---\n" + usual, server: true},
		"no settings":           {server: true},
		"a former standby":      {config: usual},
		"k3s is gone":           {config: usual, uninstalled: true},
		"a key in both files":   {config: usual, later: "disable: [servicelb]\n", server: true, stays: true},
		"the end of a document": {config: usual, later: "...\n", server: true, stays: true},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			read := func() *k3s.Settings {
				t.Helper()
				e := systemd.Exec{Path: "/usr/local/bin/k3s", Args: []string{"server"}}
				if _, err := os.Stat(root + dropIn); err == nil {
					e.Environment = []string{"K3S_CONFIG_FILE=" + k3s.ServerFile}
				}
				s, err := k3s.Read(root, e)
				must(err)
				return s
			}
			must(os.MkdirAll(filepath.Dir(root+k3s.ConfigFile), 0o755))
			must(os.WriteFile(root+k3s.ConfigFile, []byte(c.config), 0o644))
			files := newK3sFiles()
			files.root, files.Out, files.reload = root, t.Output(), func(context.Context) error { return nil }
			files.plan, err = k3s.Separate(root, "k3s.service", read(), k3s.FlagValue{Flag: "tls-san", Value: "192.0.2.100"}, k3s.FlagValue{Flag: "advertise-address", Value: "192.0.2.100"})
			must(err)
			must(files.carryOut(t.Context()))
			nodes, err := os.ReadFile(root + k3s.ConfigFile)
			must(err)
			nodes = append(nodes, c.later...)
			must(os.WriteFile(root+k3s.ConfigFile, nodes, 0o644))
			before := read()
			if c.uninstalled {
				must(os.RemoveAll(root + "/etc/rancher"))
			}

			// The script works below root, but the drop-in names the real path.
			script := strings.NewReplacer("=$etc/", "=/etc/rancher/k3s/", "/etc/", root+"/etc/").Replace(functions)
			out, err := exec.Command("sh", "-c", fmt.Sprintf("%s\nsystemctl() { %t; }\nk3s_files", script, c.server)).CombinedOutput()
			if err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			for _, path := range []string{dropIn, k3s.ServerFile, k3s.ServerFile + ".d"} {
				if _, err := os.Lstat(root + path); (err == nil) != c.stays {
					t.Errorf("%s: %v, want that it stays: %t", path, err, c.stays)
				}
			}
			if c.stays != strings.Contains(string(out), "move its settings") {
				t.Errorf("it says %q", out)
			}
			if now, _ := os.ReadFile(root + k3s.ConfigFile); !c.server && !c.uninstalled && string(now) != string(nodes) {
				t.Errorf("the agent's file has changed:\n%s", now)
			}
			for _, flag := range []string{"tls-san", "advertise-address", "disable", "node-name", "node-label"} {
				if now := read().Get(flag); c.server && now != before.Get(flag) {
					t.Errorf("%s is %q, and was %q", flag, now, before.Get(flag))
				}
			}
		})
	}
}

// TestPurgeKeepsOnlyCopies checks what a purge leaves in relevo's own directories, and that it names that.
func TestPurgeKeepsOnlyCopies(t *testing.T) {
	text, err := os.ReadFile("../../packaging/postrm")
	if err != nil {
		t.Fatal(err)
	}
	functions, _, _ := strings.Cut(string(text), "case \"$1\" in")
	aside := kept.Name("lib/replica/state.db", 3, 1)
	ofEtcd := kept.Name("lib/left home/replica/etcd", 4, 1)
	const inPlace = "k3s/state.db"
	outside := kept.Name(inPlace, 5, 1)
	identity := files.AsideDir("lib/replica/identity")
	for name, c := range map[string]struct{ stay, says []string }{
		"nothing":           {},
		"a backup":          {[]string{"lib/b/relevo-home-20261226T020000Z.tar.gz.age"}, []string{"lib was not removed"}},
		"its key":           {[]string{"etc/backup.key"}, []string{"etc/backup.key stays: it opens"}},
		"keys of others":    {[]string{"etc/backup.1f2e.key"}, []string{"etc/backup.1f2e.key stays: it opens"}},
		"lost writes":       {[]string{aside, aside + "-wal", aside + "-pin"}, []string{aside + " stays: it has writes that a failover lost"}},
		"not yet compared":  {[]string{ofEtcd + "/member/snap/db"}, []string{ofEtcd + " stays: it is an old datastore"}},
		"beside k3s's own":  {[]string{outside, outside + "-pin"}, []string{outside + " stays: it has writes that a failover lost"}},
		"a former master's": {[]string{inPlace, inPlace + "-wal"}, []string{inPlace + " stays: it has writes that a failover lost", "without state.db-wal"}},
		"acknowledged":      {[]string{"etcd/member"}, nil},
		"replaced manifest": {[]string{identity + "/etc/a.yaml"}, []string{identity + " stays"}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for _, path := range append([]string{"etc/pki/ca.key", "lib/replica/state.db", "lib/replica/identity/ca.key", "lib/losses.json"}, c.stay...) {
				path = filepath.Join(dir, path)
				ledger := fmt.Appendf(nil, `[{"kept":%q,"objects":1},{"kept":"etcd","objects":2,"acknowledged":true},{"kept":%q,"term":5,"objects":10},{"kept":%q,"objects":9}]`,
					aside, outside, inPlace)
				if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, ledger, 0o600)); err != nil {
					t.Fatal(err)
				}
			}
			var said strings.Builder
			cmd := exec.Command("sh", "-ec", functions+"own_files etc lib run; find . -mindepth 1 '(' -type f -o -empty ')' -printf '%P\\n'")
			cmd.Dir, cmd.Stderr = dir, &said
			out, err := cmd.Output()
			left := strings.FieldsFunc(string(out), func(r rune) bool { return r == '\n' })
			if err != nil || !slices.Equal(slices.Sorted(slices.Values(left)), slices.Sorted(slices.Values(c.stay))) {
				t.Errorf("left are %q: %v", left, err)
			}
			if c.says == nil && said.Len() > 0 {
				t.Errorf("it says %q, want nothing", &said)
			}
			for _, want := range c.says {
				if strings.Count(said.String(), want) != 1 {
					t.Errorf("it says %q, want %q once", &said, want)
				}
			}
		})
	}
}

// TestRemovalAfterLeave: `relevo leave` advises stopping the agent, which then cannot tell that the others know.
func TestRemovalAfterLeave(t *testing.T) {
	b := newBox(t)
	b.must("", "init", "--cluster", "home", "--node", "n1")
	p, err := Paths{Config: b.path("etc/relevo.yaml")}.resolve()
	if err != nil {
		t.Fatal(err)
	}
	was, _ := peer.Earlier(p.PKI, p.Gossip)
	for note, warns := range map[string]bool{"": true, fmt.Sprintf("%x\n", was.Key): false} {
		var out strings.Builder
		err := errors.Join(os.WriteFile(b.path("lib/departed"), []byte(note), 0o600),
			(&removal{target: p, out: &out}).sayGoodbye(t.Context(), uninstall.Facts{Node: "n1"}, uninstall.Go))
		if err != nil || strings.Contains(out.String(), "do not know") != warns {
			t.Errorf("with the note %q: %v: %s", note, err, &out)
		}
	}
}
