package controlplane

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/systemd"
)

// TestNodeIPFollowsDHCP: node-ip is changed only if the host has lost that address, and has another in its network.
func TestNodeIPFollowsDHCP(t *testing.T) {
	for _, tt := range []struct {
		own  string
		has  bool
		want string
	}{{"10.0.0.7/24", false, "10.0.0.7"}, {"10.0.0.7/24", true, "10.0.0.1"}, {"192.168.1.7/24", false, "10.0.0.1"}} {
		h := newK3sHost(t)
		const text = "advertise-address: 10.0.0.100\nnode-ip: %s,fd00::1 # mine\n"
		path := h.write("etc/config.yaml", fmt.Sprintf(text, "10.0.0.1"))
		err := NewInspector(h.cfg).AdaptToHost(t.Context(), netip.MustParsePrefix(tt.own), func(netip.Addr) bool { return tt.has })
		if got, _ := os.ReadFile(path); err != nil || string(got) != fmt.Sprintf(text, tt.want) {
			t.Errorf("%+v: %q, %v", tt, got, err)
		}
	}
}

// TestNodeSettingsUnread finds settings of the node that a server with a file of its own does not get.
func TestNodeSettingsUnread(t *testing.T) {
	h := newK3sHost(t)
	i := NewInspector(h.cfg)
	later := h.write("etc/agent.yaml.d/10.yaml", "snapshotter: native\nkubelet-arg: [max-pods=20]\nnode-label: [a=b]\n")
	if _, found := i.Look(t.Context()); len(found) != 1 || !found[0].Blocks || !strings.Contains(found[0].What, "kubelet-arg ("+later+" line 2), snapshotter") {
		t.Errorf("%+v", found)
	}
	h.write("etc/config.yaml.d/20.yaml", "kubelet-arg+: [v=2]\n")
	if err := os.Symlink(later, filepath.Join(h.dir, "etc/config.yaml.d/10.yaml")); err != nil {
		t.Fatal(err)
	}
	if _, found := i.Look(t.Context()); len(found) > 0 {
		t.Errorf("with a link: %+v", found)
	}
}

// TestRenamedManifest does not advise to move the only scheduler away.
func TestRenamedManifest(t *testing.T) {
	m := newKubeadmMaster(t)
	for _, path := range kubeadm.Manifests() {
		text, _ := m.read(path)
		m.write(strings.Replace(path, "kube-scheduler.yaml", "scheduler.yml", 1), string(text))
	}
	if got := NewInspector(m.config()).Flaws(t.Context()); len(got) != 1 || !strings.HasPrefix(got[0].Do, "rename it") {
		t.Errorf("%+v", got)
	}
}

func TestOwnUnits(t *testing.T) {
	for want, e := range map[string]systemd.Exec{
		"":                                {Path: "/bin/kine", Args: []string{"--endpoint", "sqlite:///data/state.db?_journal=WAL"}},
		"the data is in /mnt/state.db":    {Path: "/bin/kine", Args: []string{"--endpoint=sqlite:///mnt/state.db"}},
		"--wal-dir=/log (ETCD_WAL_DIR of": {Path: "/bin/etcd", Environment: []string{"ETCD_WAL_DIR=/log"}},
		"--bind-address=10.0.0.1 (a.service), so": {Path: "/bin/kube-apiserver", Args: []string{"$ARGS"}, Environment: []string{"ARGS=--v=1 --bind-address 10.0.0.1"}},
	} {
		h := newK3sHost(t)
		h.units["a.service"] = e
		got := NewInspector(InspectorConfig{Kind: config.KindUnits, Units: []string{"a.service"}, Systemd: h, VIP: h.cfg.VIP, Datastore: "/data/state.db"}).Flaws(t.Context())
		if (want == "") != (len(got) == 0) || !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("%+v, want %q", got, want)
		}
	}
}

type oneState struct {
	Manager
	state systemd.State
}

func (m oneState) State(context.Context, string) (systemd.State, error) { return m.state, nil }

func TestByHand(t *testing.T) {
	for _, tt := range []struct {
		state systemd.State
		want  string
	}{
		{systemd.State{Active: "inactive", Result: "success", Restart: "no"}, "k was stopped by hand false"},
		{systemd.State{Active: "failed", Result: "exit-code", Restart: "always"}, "k was stopped by hand false"}, // as k3s ends
		{systemd.State{Active: "activating", Sub: "start"}, "k was restarted by hand false"},
		{systemd.State{Active: "active", Age: time.Second}, "k was restarted by hand false"},
		{systemd.State{Active: "active", Age: time.Hour}, " false"}, // it hangs
		{systemd.State{Active: "active", Age: time.Second, Restarts: 3}, " false"},
		{systemd.State{Active: "activating", Sub: "auto-restart"}, " true"},
		{systemd.State{Active: "failed", Result: "start-limit-hit", Restart: "always"}, " true"},
		{systemd.State{Active: "failed", Result: "signal", Restart: "no"}, " true"},
	} {
		what, failed := New(Config{Units: []string{"k"}, Manager: oneState{state: tt.state}}).FindIntervention(t.Context(), time.Minute)
		if got := fmt.Sprint(what, " ", failed); got != tt.want {
			t.Errorf("%+v: %q", tt.state, got)
		}
	}
}
