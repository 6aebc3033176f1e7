package agent

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
)

// TestCheckHost feeds the same files to `relevo config check` and to an agent that starts: what one
// refuses, the other refuses for the same reason.
func TestCheckHost(t *testing.T) {
	dir := t.TempDir()
	if _, err := peer.Init(filepath.Join(dir, "pki"), filepath.Join(dir, "gossip.key"), "home", "m1"); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	good := "cluster: home\nnode: m1\nadvertise: 127.0.0.1\nsocket: " + dir + "/s\ndata_dir: " + dir + "/lib\npeer: {pki_dir: " + dir + "/pki}\ngossip: {key_file: " + dir + "/gossip.key}\n"
	read := func(text string) *config.Config {
		t.Helper()
		cfg, err := config.Parse(strings.NewReader(text), "relevo.yaml")
		if err != nil {
			t.Fatal(err)
		}
		return cfg
	}
	if err := CheckHost(t.Context(), read(good)); err != nil {
		t.Errorf("a good one: %v", err)
	}
	if _, err := os.Stat(dir + "/lib"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the check made a folder: %v", err)
	}
	for path, key := range map[string]string{"/home/ann/relevo": "data_dir", "/root": "data_dir", "/homes/relevo": "", "/var/lib/relevo": ""} {
		if got, _ := findPathInHome(read(strings.Replace(strings.Replace(good, dir+"/lib", path, 1), dir, "/srv", -1))); got != key {
			t.Errorf("%s: %q is hidden from the agent, want %q", path, got, key)
		}
	}
	for name, c := range map[string]struct{ old, new, why string }{
		"another host":         {"node: m1", "node: m2", "write `node: m1`"},
		"another cluster":      {"cluster: home", "cluster: shed", "write `cluster: home`"},
		"no such interface":    {"advertise: 127.0.0.1", "interface: none0", "interface: none0 is not there"},
		"another's address":    {"advertise: 127.0.0.1", "advertise: 203.0.113.7", "203.0.113.7 is no address of this host"},
		"a socket nowhere":     {dir + "/s", dir + "/none/s", "there is no folder"},
		"a file for the state": {dir + "/lib", file + "/lib", "where the agent keeps its votes"},
		"no gossip key":        {dir + "/gossip.key", dir + "/other.key", "the gossip key"},
		"no certificate":       {dir + "/pki", dir + "/pkj", "belongs to no cluster yet"},
	} {
		cfg := read(strings.Replace(good, c.old, c.new, 1))
		checked := CheckHost(t.Context(), cfg)
		started := newAgent(cfg, Options{Log: slog.New(slog.DiscardHandler)}).open(t.Context())
		// The agent reads that directory first, and fails there.
		if checked == nil || started == nil || name != "a file for the state" && checked.Error() != started.Error() || !strings.Contains(checked.Error(), c.why) {
			t.Errorf("%s: the check says %v, the agent %v", name, checked, started)
		}
		if errors.Is(checked, fs.ErrNotExist) != (name == "no certificate") {
			t.Errorf("%s: %v looks like a host without a cluster, or not like one", name, checked)
		}
	}
}
