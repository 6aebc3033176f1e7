package controlplane

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestConfigTest checks that the reason of k3s is known before a failover, and that k3s runs
// only once for each change.
func TestConfigTest(t *testing.T) {
	h := newK3sHost(t)
	i := NewInspector(h.cfg)
	says := func() string {
		_, found := i.Look(t.Context())
		var out []string
		for _, f := range found {
			out = append(out, f.What)
			if f.Blocks {
				out = append(out, "blocks")
			}
		}
		return strings.Join(out, "; ")
	}
	if got := says(); got != "" || len(h.tried) != 2 || !strings.HasPrefix(h.tried[0], "server --help --data-dir ") || !strings.HasPrefix(h.tried[1], "agent --help --data-dir=") {
		t.Fatalf("%s %q", got, h.tried)
	}
	says()
	if len(h.tried) != 2 {
		t.Errorf("asked again, though nothing changed: %q", h.tried)
	}
	h.refused = errors.New("exit status 1")
	h.refuses = map[string]string{"server": `time="x" level=fatal msg="flag provided but not defined: -tls-sann \"x\""` + "\n"}
	h.write("etc/config.yaml.d/10.yaml", "tls-sann: [x]\n")
	if got := says(); got != `k3s.service would not start. k3s says: flag provided but not defined: -tls-sann "x"; blocks` || len(h.tried) != 3 {
		t.Errorf("%s, %q", got, h.tried)
	}
	// A newer k3s only warns.
	h.refused = nil
	h.refuses["server"] = `time="x" level=warning msg="Unknown flag --tls-sann found in config.yaml, skipping\n"`
	h.write("bin/k3s", "new")
	if got := says(); !strings.HasPrefix(got, "k3s.service: k3s does not know the setting tls-sann (") || !strings.HasSuffix(got, "10.yaml line 1), and ignores it") {
		t.Error(got)
	}
	// The agent's reason does not keep the server from starting.
	h.refused, h.refuses = errors.New("exit status 1"), map[string]string{"agent": "level=fatal msg=no"}
	h.write("etc/agent.yaml", "node-ip: 10.0.0.1\nv: y\n")
	if got := says(); !strings.Contains(got, "k3s-agent.service would not start. k3s says: no") || strings.Contains(got, "blocks") {
		t.Error(got)
	}
}

// TestInnerProgram checks that the program which a released k3s unpacks is used: only that one
// reads the files.
func TestInnerProgram(t *testing.T) {
	h := newK3sHost(t)
	h.cfg.RunK3s = nil
	h.write("k3s/data/current/bin/k3s-server", `#!/bin/sh
case "$1 $2" in
"--version ") echo "k3s-server version v1.34.1+k3s1 (24fc436e)" ;;
"server --help") yes line | head -n 4000; echo "level=fatal msg=\"$K3S_CONFIG_FILE, $NOTIFY_SOCKET\"" >&2; exit 1 ;;
*) echo "level=fatal msg=started" >&2; exit 1 ;;
esac
`)
	t.Setenv("NOTIFY_SOCKET", "relevo's own")
	want := "k3s.service would not start. k3s says: " + filepath.Join(h.dir, "etc/config.yaml") + ","
	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip(err)
	}
	if _, found := NewInspector(h.cfg).Look(t.Context()); len(found) != 1 || !found[0].Blocks || found[0].What != want {
		t.Errorf("%+v", found)
	}
	// The agent is the same file: its version is not asked for again.
	i, versions := NewInspector(h.cfg), 0
	if err := os.Symlink("k3s-server", filepath.Join(h.dir, "k3s/data/current/bin/k3s-agent")); err != nil {
		t.Fatal(err)
	}
	i.configTests.run = func(_ context.Context, path string, args, _ []string) (string, error) {
		if args[0] == "--version" {
			versions++
			return "k3s-server version v1.34.1+k3s1 (24fc436e)\n", nil
		}
		if want := filepath.Join(h.dir, "k3s/data/current/bin/k3s-"+args[0]); path != want {
			t.Errorf("%s is asked about the %s", path, args[0])
		}
		return "", nil
	}
	if _, found := i.Look(t.Context()); len(found) > 0 || versions != 1 {
		t.Errorf("%+v, and %d versions", found, versions)
	}
	// After an upgrade the old inner program is still there, and must not be used.
	h.says = "k3s version v1.35.0+k3s1 (x)\n"
	if _, found := NewInspector(h.cfg).Look(t.Context()); len(found) != 0 {
		t.Errorf("%+v", found)
	}
}
