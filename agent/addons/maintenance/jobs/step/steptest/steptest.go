// Package steptest runs root steps against a fake agent, Kubernetes and systemd, with files in a temporary directory.
package steptest

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/systemd"
)

const bootIDFile = "/proc/sys/kernel/random/boot_id"

// Host is a fake of the host pi2. It starts as a ready standby of pi1, with k3s at /bin/k3s and its data in /k3s.
type Host struct {
	*testing.T
	Root   string
	Config config.Config
	Found  detect.Found

	Cluster      api.Status
	Applications []api.App
	AppsUnknown  string // why the master does not list them
	Cordoned     bool
	Units        map[string]systemd.State // others are inactive
	Inhibitors   []string
	Free         map[string]int64 // by mount point; other directories have plenty

	// The hooks may be nil.
	OnCommand func(line string) (string, error)
	OnOrder   func(api.Order) (api.Done, error)
	OnApps    func() // before Applications is read
	OnNode    func(api.NodeRequest, *api.NodeState) error

	Log    []string // commands, orders, "drain" and "uncordon"
	Cancel func()   // ends the running step, as SIGTERM does

	steps map[string]step.Step
}

// Test runs a subtest with a fake clock and a new Host.
func Test(t *testing.T, name string, list func(step.Opener) map[string]step.Step, test func(*Host)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			h := &Host{T: t, Root: t.TempDir(), Units: map[string]systemd.State{}, Free: map[string]int64{}}
			h.Config = config.Config{Node: "pi2", DataDir: t.TempDir()}
			h.Cluster = api.Status{
				Role:     api.RoleStandby,
				Quorum:   api.Quorum{HaveQuorum: true, Voters: 3, Online: 3},
				Master:   &api.Master{Node: "pi1", State: api.MasterServes, API: "ok", Term: 1},
				Standbys: []api.Standby{{Node: "pi2", Ready: true}},
			}
			settings, err := k3s.Read(h.Root, systemd.Exec{Args: []string{k3s.Agent, "--data-dir", h.Root + "/k3s"}})
			h.Must(err)
			h.Found = detect.Found{Kind: detect.K3sAgent, Agent: settings, Standby: "k3s-agent.service"}
			h.steps = list(h.open)
			h.Boot()
			test(h)
		})
	})
}

// Must ends the test if err is not nil.
func (h *Host) Must(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

// Write creates a file below Root.
func (h *Host) Write(path, text string) {
	h.Must(os.MkdirAll(filepath.Dir(h.Root+path), 0o755))
	h.Must(os.WriteFile(h.Root+path, []byte(text), 0o644))
}

// Read returns a file below Root, or "".
func (h *Host) Read(path string) string { return step.ReadText(h.Root + path) }

// Boot changes the boot ID, and empties /run.
func (h *Host) Boot() {
	h.Write(bootIDFile, h.Read(bootIDFile)+"b")
	h.Must(os.RemoveAll(h.Root + "/run"))
}

// Did reports whether an entry of Log contains text.
func (h *Host) Did(text string) bool {
	return slices.ContainsFunc(h.Log, func(entry string) bool { return strings.Contains(entry, text) })
}

// Step runs a step, and checks its final state and that its error or warnings contain the texts. A step that a
// shutdown has ended is still running.
func (h *Host) Step(name string, args any, want api.JobState, texts ...string) {
	h.Helper()
	ctx, cancel := context.WithCancel(h.Context())
	defer cancel()
	h.Cancel = cancel
	raw, err := json.Marshal(args)
	h.Must(err)
	units := step.Units{Dir: h.TempDir(), Manager: manager{h}}
	_, err = units.Begin(ctx, step.Order{ID: name, Name: name, Args: raw})
	h.Must(err)
	h.Must(step.Run(ctx, units.Dir, name, h.steps, io.Discard))
	out, err := units.Await(h.Context(), name)
	h.Must(err)
	said := out.Note + strings.Join(out.Warnings, "\n")
	if out.State != want || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(said, text) }) {
		h.Fatalf("%s is %s: %q; want %s: %q", name, out.State, said, want, texts)
	}
}

func (h *Host) open(r *step.Report, do func(*step.Host) (any, error)) (any, error) {
	return do(&step.Host{Report: r, Root: h.Root, Config: &h.Config, Agent: agent{h}, Systemd: manager{h}, Run: h.command, Disk: h.disk,
		Detect:     func(context.Context) detect.Found { return h.Found },
		Inhibitors: func(context.Context) ([]string, error) { return h.Inhibitors, nil },
	})
}

func (h *Host) disk(dir string) (string, int64) {
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if free, ok := h.Free[dir]; ok {
			return dir, free
		}
	}
	return "/", 1e10
}

func (h *Host) command(_ context.Context, name string, args ...string) (string, error) {
	line := name + " " + strings.Join(args, " ")
	h.Log = append(h.Log, line)
	if line == name+" --version" { // a fake binary of k3s contains its version
		return "k3s version " + step.ReadText(name), nil
	}
	if h.OnCommand == nil {
		return "", nil
	}
	return h.OnCommand(line)
}

type agent struct{ h *Host }

func (a agent) Status(ctx context.Context) (api.Status, error) { return a.h.Cluster, ctx.Err() }
func (agent) Members(context.Context) (api.Members, error)     { return api.Members{}, nil }
func (agent) Tokens(context.Context) (api.Tokens, error)       { return api.Tokens{}, nil }

func (agent) K3sKeys(context.Context, string) (api.K3sKeys, error) { return api.K3sKeys{}, nil }

func (a agent) Apps(context.Context) (api.Apps, error) {
	if a.h.OnApps != nil {
		a.h.OnApps()
	}
	return api.Apps{Apps: slices.Clone(a.h.Applications), Unknown: a.h.AppsUnknown}, nil
}

func (a agent) Do(_ context.Context, o api.Order) (api.Done, error) {
	if !o.DryRun {
		a.h.Log = append(a.h.Log, string(o.Verb))
	}
	if a.h.OnOrder == nil {
		return api.Done{}, nil
	}
	return a.h.OnOrder(o)
}

// Stream serves [api.PathUpdateNode].
func (a agent) Stream(_ context.Context, _ string, _ url.Values, body io.Reader) (io.ReadCloser, error) {
	h := a.h
	var req api.NodeRequest
	h.Must(json.NewDecoder(body).Decode(&req))
	state := api.NodeState{Ready: true, Boot: h.Read(bootIDFile)}
	if h.OnNode != nil {
		if err := h.OnNode(req, &state); err != nil {
			return nil, err
		}
	}
	h.Cordoned = h.Cordoned || req.Cordons()
	if req.Replace == api.ReplaceFinish {
		h.Log = append(h.Log, "replace")
	}
	if req.Evacuate != "" && !h.Did("evacuate") {
		h.Log = append(h.Log, "evacuate")
	}
	if req.Drain && len(req.Only) == 0 {
		h.Log = append(h.Log, "drain")
	}
	if req.Uncordon && h.Cordoned {
		h.Cordoned = false
		h.Log = append(h.Log, "uncordon")
	}
	text, err := json.Marshal(state)
	return io.NopCloser(bytes.NewReader(text)), err
}

type manager struct{ h *Host }

func (manager) Start(context.Context, string) error       { return nil }
func (manager) ResetFailed(context.Context, string) error { return nil }
func (manager) ShuttingDown(context.Context) bool         { return false }
func (manager) Reload(context.Context) error              { return nil }

func (m manager) Stop(ctx context.Context, unit string) error {
	_, err := m.h.command(ctx, "systemctl", "stop", unit)
	return err
}

func (m manager) State(_ context.Context, unit string) (systemd.State, error) {
	state, known := m.h.Units[unit]
	if !known {
		return systemd.State{Active: "inactive"}, nil
	}
	if state.Sub == "auto-restart" {
		state.Restarts++
		m.h.Units[unit] = state
	}
	return state, nil
}

func (manager) Masked(context.Context, string) bool { return false }

func (m manager) Down(ctx context.Context, unit string) (bool, error) {
	state, err := m.State(ctx, unit)
	return state.Down(), err
}

func (m manager) Exec(context.Context, string) (systemd.Exec, error) {
	return systemd.Exec{Path: m.h.Root + "/bin/k3s"}, nil
}
