package controlplane

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/systemd"
)

// k3sHost is a host with k3s as its installer leaves it.
type k3sHost struct {
	t     *testing.T
	dir   string
	cfg   InspectorConfig
	units map[string]systemd.Exec
	state map[string]systemd.State
	asked int
	says  string
	err   error

	tried   []string
	refuses map[string]string // by command
	refused error
}

func (h *k3sHost) State(_ context.Context, u string) (systemd.State, error) {
	if s, ok := h.state[u]; ok {
		s.Exec = h.units[u]
		return s, nil
	}
	if _, ok := h.units[u]; !ok {
		return systemd.State{Unit: u, Load: "not-found"}, nil
	}
	return systemd.State{Unit: u, Load: "loaded", Exec: h.units[u]}, nil
}

func (h *k3sHost) write(name, text string) string {
	h.t.Helper()
	path := filepath.Join(h.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o755)); err != nil {
		h.t.Fatal(err)
	}
	return path
}

func newK3sHost(t *testing.T) *k3sHost {
	h := &k3sHost{t: t, dir: t.TempDir(), says: "k3s version v1.34.1+k3s1 (24fc436e)\ngo version go1.24.6\n", state: map[string]systemd.State{}}
	program := h.write("bin/k3s", "")
	data := filepath.Join(h.dir, "k3s")
	env := h.write("agent.env", "K3S_TOKEN='K10x::server:y'\nK3S_URL='https://10.0.0.100:6443'\n")
	h.write("etc/agent.yaml", "node-ip: 10.0.0.1\n")
	told := func(name string) []string { return []string{"K3S_CONFIG_FILE=" + filepath.Join(h.dir, "etc", name)} }
	h.units = map[string]systemd.Exec{
		"k3s.service":       {Path: program, Args: []string{"server", "--data-dir", data}, Environment: told("config.yaml")},
		"k3s-agent.service": {Path: program, Args: []string{"agent", "--data-dir=" + data}, Environment: told("agent.yaml"), EnvironmentFiles: []string{env}},
	}
	h.cfg = InspectorConfig{Kind: config.KindK3s, Units: []string{"k3s.service"}, StandbyUnits: []string{"k3s-agent.service"},
		Systemd: h, VIP: netip.MustParseAddr("10.0.0.100"), Port: 6443, DataDir: data, Datastore: filepath.Join(data, "server/db/state.db"),
		Own:        func() netip.Addr { return netip.MustParseAddr("10.0.0.1") },
		RunVersion: func(context.Context, string) ([]byte, error) { h.asked++; return []byte(h.says), h.err },
		RunK3s: func(_ context.Context, _ string, args, _ []string) (string, error) {
			h.tried = append(h.tried, strings.Join(args, " "))
			return h.refuses[args[0]], h.refused
		}}
	h.write("etc/config.yaml", "advertise-address: 10.0.0.100\ntls-san: [10.0.0.100, k3s.lan]\nnode-ip: 10.0.0.1\n")
	return h
}

func (h *k3sHost) arg(a ...string) {
	e := h.units["k3s.service"]
	e.Args = append(slices.Clone(e.Args), a...)
	h.units["k3s.service"] = e
}

func TestAllIsWell(t *testing.T) {
	h := newK3sHost(t)
	i := NewInspector(h.cfg)
	facts, found := i.Look(t.Context())
	if len(found) > 0 || facts.Version() != "v1.34.1+k3s1" {
		t.Fatalf("%+v, %+v", facts, found)
	}
	if facts.Settings["cluster-cidr"] != "10.42.0.0/16" || facts.Settings["disable"] != "" {
		t.Errorf("%v", facts.Settings)
	}
	// The program is asked once for each change of its file.
	i.Look(t.Context())
	if h.asked != 1 {
		t.Errorf("asked %d times", h.asked)
	}
	h.write("bin/k3s", "new")
	h.says = "k3s version v1.35.0+k3s1\n"
	if facts, _ := i.Look(t.Context()); h.asked != 2 || facts.Version() != "v1.35.0+k3s1" {
		t.Errorf("asked %d times, %+v", h.asked, facts)
	}
}

func TestWhatWouldHurt(t *testing.T) {
	for name, tc := range map[string]struct {
		do     func(h *k3sHost)
		blocks bool
		want   string
	}{
		"one address":  {func(h *k3sHost) { h.arg("--bind-address=10.0.0.1") }, true, "--bind-address=10.0.0.1 (the unit's arguments), so nobody reaches it at the virtual IP"},
		"another name": {func(h *k3sHost) { h.arg("--node-name=kitchen") }, true, "names this node kitchen (the unit's arguments), and k3s-agent.service names it by the host name"},
		"keepalived": {func(h *k3sHost) {
			h.cfg.Root, h.state["keepalived.service"] = h.dir, systemd.State{Load: "loaded", Active: "active"}
			h.write("etc/keepalived/conf.d/api.conf", "vrrp_instance A {\n virtual_ipaddress { 10.0.0.100/24 }\n}\n")
		}, true, "keepalived moves 10.0.0.100, too"},
		"no unit":           {func(h *k3sHost) { delete(h.units, "k3s.service") }, true, "the unit k3s.service is not-found"},
		"no agent here":     {func(h *k3sHost) { delete(h.units, "k3s-agent.service") }, false, "this host is no node of the cluster"},
		"masked":            {func(h *k3sHost) { h.state["k3s.service"] = systemd.State{Load: "masked"} }, true, "the unit k3s.service is masked"},
		"no program":        {func(h *k3sHost) { os.Remove(filepath.Join(h.dir, "bin/k3s")) }, true, "k3s.service cannot start: there is no program"},
		"no execute bit":    {func(h *k3sHost) { os.Chmod(filepath.Join(h.dir, "bin/k3s"), 0o644) }, true, "is not an executable file"},
		"another processor": {func(h *k3sHost) { h.err = errors.New("exec format error") }, true, "--version` fails: exec format error"},
		"own address":       {func(h *k3sHost) { h.write("etc/config.yaml", "tls-san: 10.0.0.100\nnode-ip: 10.0.0.1\n") }, false, "would advertise 10.0.0.1 and not the virtual IP"},
		"any address":       {func(h *k3sHost) { h.write("etc/config.yaml", "tls-san: [a,10.0.0.100]") }, false, "would advertise an address of this host"},
		"no san":            {func(h *k3sHost) { h.write("etc/config.yaml", "advertise-address: 10.0.0.1\n") }, true, "would not name the virtual IP"},
		"overridden":        {func(h *k3sHost) { h.write("etc/config.yaml.d/10.yaml", "advertise-address: 10.0.0.2\n") }, false, "would advertise 10.0.0.2"},
		"argument wins":     {func(h *k3sHost) { h.arg("--advertise-address", "10.0.0.3") }, false, "would advertise 10.0.0.3"},
		"joins another":     {func(h *k3sHost) { h.write("etc/config.yaml.d/20.yml", "server: https://10.0.0.9:6443\n") }, true, "would join the server at https://10.0.0.9:6443"},
		"external":          {func(h *k3sHost) { h.arg("--datastore-endpoint=mysql://u:p@h/db") }, true, "keeps its objects elsewhere"},
		"etcd":              {func(h *k3sHost) { h.arg("--cluster-init") }, true, "would start etcd (cluster-init, the unit's arguments)"},
		"etcd files":        {func(h *k3sHost) { h.write("k3s/server/db/etcd/member/wal/0.wal", "") }, true, "there is"},
		"port":              {func(h *k3sHost) { h.arg("--https-listen-port=7443") }, true, "would listen on port 7443, and relevo looks on 6443"},
		"data dir":          {func(h *k3sHost) { h.arg("--data-dir", "/mnt/k3s") }, true, "keeps its data in /mnt/k3s"},
		"no yaml":           {func(h *k3sHost) { h.write("etc/config.yaml", "a: [") }, true, "etc/config.yaml line 1: is not YAML near this line"},
		"huge":              {func(h *k3sHost) { h.write("etc/config.yaml.d/1.yaml", strings.Repeat("#\n", 64<<10)) }, true, "larger than 64 KiB"},
		"agent joins a host": {func(h *k3sHost) { h.write("agent.env", "K3S_URL=https://10.0.0.1:6443\n") }, false,
			"k3s-agent.service joins the server at 10.0.0.1:6443, not at the virtual IP"},
		"agent joins nobody": {func(h *k3sHost) { h.write("agent.env", "") }, false, "k3s-agent.service has no server to join"},
		"sqlite elsewhere":   {func(h *k3sHost) { h.arg("--datastore-endpoint=sqlite:///x/state.db?_journal=WAL") }, true, "keeps its objects in /x/state.db, and relevo looks in"},
		"no truth value":     {func(h *k3sHost) { h.write("etc/config.yaml", "cluster-init:\n") }, true, "config.yaml line 1: cluster-init has no value"},
		"an agent":           {func(h *k3sHost) { h.units["k3s.service"] = h.units["k3s-agent.service"] }, true, "k3s.service runs `k3s agent` and no server"},
		"a server's setting for the agent": {func(h *k3sHost) { h.write("etc/agent.yaml", "node-ip: 10.0.0.1\ntls-san: x\n") }, false,
			"`k3s agent` does not know tls-san ("},
		"an agent's mistake":            {func(h *k3sHost) { h.write("etc/agent.yaml", "node-ip:10.0.0.1\n") }, false, "the configuration of k3s-agent.service has an error: "},
		"no own address":                {func(h *k3sHost) { h.write("etc/agent.yaml", "") }, false, "k3s-agent.service has no node-ip"},
		"no own address for the server": {func(h *k3sHost) { h.write("etc/config.yaml", "advertise-address: 10.0.0.100\n") }, false, "k3s.service has no node-ip"},
		"an interface, and no address":  {func(h *k3sHost) { h.write("etc/config.yaml", "advertise-address: 10.0.0.100\nflannel-iface: eth0\n") }, true, "k3s does not start while that interface also has the virtual IP"},
		"the virtual IP as its own":     {func(h *k3sHost) { h.write("etc/agent.yaml", "node-ip: 10.0.0.100\n") }, false, "k3s-agent.service has the virtual IP as its node-ip ("},
		"no virtual IP":                 {func(h *k3sHost) { h.cfg.VIP = netip.Addr{} }, false, "without a virtual IP"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newK3sHost(t)
			tc.do(h)
			_, found := NewInspector(h.cfg).Look(t.Context())
			for _, f := range found {
				if strings.Contains(f.What, tc.want) && f.Blocks == tc.blocks && f.Do != "" && !strings.Contains(f.What, "u:p@") {
					return
				}
			}
			t.Errorf("%+v", found)
		})
	}
	// None of these is a problem.
	for name, do := range map[string]func(h *k3sHost){
		"no agent, and that is meant": func(h *k3sHost) { delete(h.units, "k3s-agent.service"); h.cfg.StandbyUnits = nil },
		"by name":                     func(h *k3sHost) { h.write("agent.env", "K3S_URL=https://k3s.lan:6443\n") },
		"added":                       func(h *k3sHost) { h.write("etc/config.yaml.d/10.yaml", "tls-san+: [more.lan]\n") },
		"sqlite elsewhere": func(h *k3sHost) {
			h.arg("--datastore-endpoint=sqlite:///x/state.db")
			h.cfg.Datastore = "/x/state.db"
		},
		"a leftover":           func(h *k3sHost) { h.write("k3s/server/db/etcd/config", "") },
		"no etcd":              func(h *k3sHost) { h.write("etc/config.yaml.d/10.yaml", "cluster-init: off\n") },
		"several addresses":    func(h *k3sHost) { h.arg("--tls-san=pi.lan,10.0.0.7", "--node-ip=10.0.0.1") },
		"somebody's own build": func(h *k3sHost) { h.says = "k3s version dev (HEAD)\n" },
	} {
		h := newK3sHost(t)
		do(h)
		if _, found := NewInspector(h.cfg).Look(t.Context()); len(found) > 0 {
			t.Errorf("%s: %+v", name, found)
		}
	}
}

func TestDifferences(t *testing.T) {
	h := newK3sHost(t)
	own, _ := NewInspector(h.cfg).Look(t.Context())
	h.arg("--service-cidr=10.96.0.0/16", "--disable", "traefik", "--disable=servicelb")
	other, _ := NewInspector(h.cfg).Look(t.Context())
	got := Compare(own, other)
	if len(got) != 2 || !got[1].Blocks || got[1].What != `k3s has service-cidr "10.43.0.0/16" here and "10.96.0.0/16" on the master` ||
		!got[0].Blocks || !strings.Contains(got[0].What, `disable "" here and "servicelb,traefik"`) || !strings.Contains(got[0].Do, "write `disable: [servicelb, traefik]` into "+h.dir+"/etc/config.yaml") {
		t.Errorf("%+v", got)
	}
	h.write("etc/config.yaml.d/10.yaml", "disable-network-policy: no\nsecrets-encryption: \"false\"\ncluster-dns: 10.96.0.10\n")
	if same, _ := NewInspector(h.cfg).Look(t.Context()); len(Compare(same, other)) > 0 {
		t.Errorf("%+v", Compare(same, other))
	}
	before := other // the same settings, as relevo 0.1 stored them on a standby
	before.Settings = maps.Clone(other.Settings)
	before.Settings["cluster-dns"] = "10.43.0.10"
	if got := Compare(other, before); len(got) > 0 {
		t.Errorf("%+v", got)
	}
	before.Settings["cluster-dns"] = "10.96.0.11"
	if got := Compare(other, before); len(got) != 1 || !got[0].Blocks {
		t.Errorf("%+v", got)
	}
	if got := Compare(other, other); len(got) > 0 {
		t.Errorf("%+v", got)
	}
	h.cfg.VIP = netip.MustParseAddr("10.0.0.101")
	moved, _ := NewInspector(h.cfg).Look(t.Context())
	h.cfg.VIP = netip.Addr{}
	without, _ := NewInspector(h.cfg).Look(t.Context())
	older := other
	older.VIP = ""
	for _, c := range []struct {
		own      Facts
		want, do string
	}{{moved, "the virtual IP is 10.0.0.101:6443 here and 10.0.0.100:6443 on the master", "`sudo relevo vip set 10.0.0.100`"}, {without, "the virtual IP is none here", "`vip:`"}, {older, "", ""}} {
		if got := Compare(c.own, other); (len(got) == 1) != (c.want != "") || len(got) == 1 && (got[0].Blocks || !strings.Contains(got[0].What, c.want) || !strings.Contains(got[0].Do, c.do)) {
			t.Errorf("%+v, want %q", got, c.want)
		}
	}
}

func TestProgramsAnd(t *testing.T) {
	programs := func(versions ...string) (f Facts) {
		for i, v := range versions {
			f.Programs = append(f.Programs, Program{Name: []string{"kine", "kube-apiserver"}[i], Version: v})
		}
		return f
	}
	for want, f := range map[string][2]Facts{
		"kine v0.17.5 on both, kube-apiserver v1.37.1 here and v1.37.2 on n1":                             {programs("v0.17.5", "v1.37.1"), programs("v0.17.5", "v1.37.2")},
		"kine of an unknown version on both, kube-apiserver v1.37.1 here and of an unknown version on n1": {programs("", "v1.37.1"), programs("", "v0.0.0-master+")},
		"kine v0.17.5 here and of an unknown version on n1, kube-apiserver of an unknown version on both": {programs("v0.17.5", ""), programs()},
	} {
		if got := f[0].DescribeVersions("n1", f[1]); got != want {
			t.Errorf("%q, not %q", got, want)
		}
	}
}
