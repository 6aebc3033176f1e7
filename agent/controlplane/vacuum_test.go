package controlplane

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/controlplane/k3s"
)

// TestK3sWithoutVacuum checks that only a server with the default datastore gets an endpoint from relevo.
func TestK3sWithoutVacuum(t *testing.T) {
	const own = "sqlite://./db/state.db?_journal=WAL&_synchronous=FULL"
	inEnvironment := func(h *k3sHost) {
		e := h.units["k3s.service"]
		e.EnvironmentFiles = []string{h.write("k3s.env", "K3S_DATASTORE_ENDPOINT="+own+"\n")}
		h.units["k3s.service"] = e
	}
	throughScript := func(h *k3sHost) {
		e := h.units["k3s.service"]
		e.Args = nil
		h.units["k3s.service"] = e
	}
	for name, change := range map[string]func(*k3sHost){
		"an endpoint as a flag":       func(h *k3sHost) { h.arg("--datastore-endpoint=" + own) },
		"an endpoint in the file":     func(h *k3sHost) { h.write("etc/config.yaml", "datastore-endpoint: "+own+"\n") },
		"an endpoint as a variable":   inEnvironment,
		"etcd":                        func(h *k3sHost) { h.arg("--cluster-init") },
		"a server that joins another": func(h *k3sHost) { h.arg("--server=https://10.0.0.2:6443") },
		"a script":                    throughScript,
		"unreadable settings":         func(h *k3sHost) { h.write("etc/config.yaml", "[") },
		"an old k3s":                  func(h *k3sHost) { h.says = "k3s version v1.31.2+k3s1\n" },
		"an unknown version":          func(h *k3sHost) { h.says = "" },
	} {
		t.Run(name, func(t *testing.T) {
			h := newK3sHost(t)
			i := NewInspector(h.cfg)
			i.Look(t.Context())
			if got := i.K3sWithoutVacuum(t.Context()); got != k3s.WithoutVacuum+"\n" {
				t.Errorf("before the change it gets %q", got)
			}
			change(h)
			h.write("bin/k3s", "is asked again")
			if got := i.K3sWithoutVacuum(t.Context()); got != "" {
				t.Errorf("it gets %q", got)
			}
		})
	}
}

// TestStatementCache checks that the endpoint switches the cache on only where k3s itself does.
func TestStatementCache(t *testing.T) {
	for version, want := range map[string]bool{
		"1.33.12": false, "1.34.9": false, "1.34.10": true, "1.35.6": false, "1.35.7": true, "1.36.2": false, "1.36.3": true, "1.37.0": true,
	} {
		h := newK3sHost(t)
		h.says = "k3s version v" + version + "+k3s1\n"
		got := NewInspector(h.cfg).K3sWithoutVacuum(t.Context())
		if !strings.HasPrefix(got, k3s.WithoutVacuum) || strings.Contains(got, k3s.StatementCache) != want {
			t.Errorf("k3s %s gets %q", version, got)
		}
	}
}

// reading is a systemd that reads an environment file when it starts a unit.
type reading struct {
	*fake
	path, read string
}

func (r *reading) Start(ctx context.Context, unit string) error {
	text, _ := os.ReadFile(r.path)
	r.read = string(text)
	return r.fake.Start(ctx, unit)
}

// TestVariablesLastOneStart also checks a start that fails, and the file that a killed agent has left.
func TestVariablesLastOneStart(t *testing.T) {
	for _, lines := range []string{"A=b\n", ""} {
		for _, failure := range []error{nil, errors.New("no")} {
			u, f := setup(t)
			f.err["start a.service"] = failure
			manager := &reading{fake: f, path: filepath.Join(t.TempDir(), "start.env")}
			u.cfg.Manager, u.cfg.EnvironmentFile = manager, manager.path
			u.cfg.Variables = func(context.Context) string { return lines }
			if err := os.WriteFile(manager.path, []byte("LEFT=over\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			if err := u.Start(t.Context()); !errors.Is(err, failure) || manager.read != lines {
				t.Errorf("the unit got %q, not %q: %v", manager.read, lines, err)
			}
			if _, err := os.Stat(manager.path); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("the file remains after a start with %q that ended with %v", lines, failure)
			}
		}
	}
}

// TestDropInGetsVariablesLater checks that an upgrade does not reload systemd under a running control plane for them.
func TestDropInGetsVariablesLater(t *testing.T) {
	u, f := setup(t)
	u.cfg.LeaseFiles = []string{"/run/lease"}
	if err := u.InstallDropIns(t.Context()); err != nil {
		t.Fatal(err)
	}
	u.cfg.EnvironmentFile = "/run/start.env"
	u.cfg.Variables = func(context.Context) string { return "" }
	for _, state := range []string{"active", "inactive"} {
		f.state["b.service"] = state
		if err := u.InstallDropIns(t.Context()); err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(filepath.Join(u.cfg.DropInDir, "b.service.d", dropInName))
		if err != nil || strings.Contains(string(text), "\nEnvironmentFile=-/run/start.env\n") != (state == "inactive") {
			t.Errorf("while the unit is %s: %q, %v", state, text, err)
		}
	}
}

func TestWithoutVacuum(t *testing.T) {
	for argument, added := range map[string]string{
		"sqlite:///a.db":                       "?" + skipVacuum,
		"--endpoint=sqlite:///a.db?x=1":        "&" + skipVacuum,
		"-endpoint=sqlite:///a.db":             "?" + skipVacuum,
		"sqlite:///a.db?" + skipVacuum:         "",
		"exec kine --endpoint sqlite:///a.db":  "",
		"--endpoint=postgres://localhost/kine": "",
	} {
		if got := WithoutVacuum(argument); got != argument+added {
			t.Errorf("%s became %s", argument, got)
		}
	}
}

// TestDropInLastsOneStart also checks a start that fails, and the file that a killed agent has left.
func TestDropInLastsOneStart(t *testing.T) {
	for _, failure := range []error{nil, errors.New("no")} {
		u, f := setup(t)
		f.err["start a.service"] = failure
		u.cfg.StartDropInDir = t.TempDir()
		manager := &reading{fake: f, path: filepath.Join(u.cfg.StartDropInDir, "a.service.d", startDropInName)}
		u.cfg.Manager = manager
		u.cfg.StartDropIns = func(context.Context) map[string]string { return map[string]string{"a.service": "text"} }
		err := u.Start(t.Context())
		if !errors.Is(err, failure) || manager.read != "text" || f.calls[0] != "reload " || f.calls[len(f.calls)-1] != "reload " {
			t.Errorf("the unit got %q after %q: %v", manager.read, f.calls, err)
		}
		if _, err := os.Stat(manager.path); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the file remains after a start that ended with %v", failure)
		}
		if err := errors.Join(os.WriteFile(manager.path, nil, 0o600), u.InstallDropIns(t.Context())); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(manager.path); !errors.Is(err, os.ErrNotExist) {
			t.Error("the next agent leaves the file")
		}
	}
}
