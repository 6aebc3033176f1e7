package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/systemd"
)

const candidateSection = "candidate: {control_plane: {kind: k3s}}\n"

func saveFile(t *testing.T, path, text string) string {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
	return path
}

func noAgent(context.Context) (api.Settings, error) { return api.Settings{}, api.ErrNotRunning }

// TestConfigCheckOnMember judges files as Ansible's validate does: before they are in place.
func TestConfigCheckOnMember(t *testing.T) {
	dir := t.TempDir()
	if _, err := peer.Init(dir+"/pki", dir+"/gossip.key", "home", "n1"); err != nil {
		t.Fatal(err)
	}
	base := fmt.Sprintf("cluster: home\nnode: n1\ndata_dir: %s/lib\npeer: {pki_dir: %[1]s/pki}\ngossip: {key_file: %[1]s/gossip.key}\n", dir)
	installed := saveFile(t, dir+"/relevo.yaml", base)
	saveFile(t, dir+"/relevo.d/a.yaml", "lease_ttl: 9s")
	saveFile(t, filepath.Join(dir, "lib", cluster.QuorumDir, "x"), "")
	running, err := config.Load(installed)
	if err != nil {
		t.Fatal(err)
	}
	askAgent := func(context.Context) (answer api.Settings, err error) {
		text, _ := json.Marshal(api.Settings{Settings: running.Settings()})
		return answer, json.Unmarshal(text, &answer)
	}
	for name, tc := range map[string]struct{ main, dropIn, was, want string }{
		"as installed":          {want: "[] []"},
		"the same template":     {main: base, want: "[] []"},
		"a changed drop-in":     {dropIn: "max_lag: 20s", want: "[lease_ttl] [max_lag]"},
		"a mistake":             {dropIn: "\nmax_lag: 20", want: "relevo.d/a.yaml:2:10"},
		"no such interface":     {dropIn: "interface: none0", want: "relevo.d/a.yaml:1: interface: none0 is not there"},
		"the same in a file":    {main: base + "interface: none0", want: "source:6: interface: none0 is not there"},
		"another name":          {main: strings.Replace(base, "n1", "n2", 1), want: "--other-host"},
		"no keys":               {dropIn: "peer: {pki_dir: " + dir + "/other}", want: "does not have the keys of this member"},
		"no vote":               {dropIn: "data_dir: " + dir + "/other", want: "would lose its vote"},
		"no candidate":          {main: base, was: candidateSection, want: "`candidate:` is missing"},
		"no candidate in place": {was: candidateSection, want: "`candidate:` is missing"},
		"on purpose":            {main: base + "candidate: false", was: candidateSection, want: "[] []"},
	} {
		before, err := config.Parse(strings.NewReader(base+tc.was), "")
		noError(t, err)
		noError(t, before.RecordRoles())
		check := configCheck{path: installed, installed: installed, askAgent: askAgent}
		if tc.main != "" {
			check.path = saveFile(t, t.TempDir()+"/source", tc.main)
		}
		if tc.dropIn != "" {
			check.dropIns = []string{"a.yaml=" + saveFile(t, t.TempDir()+"/source", tc.dropIn)}
		}
		verdict, err := check.run(t.Context())
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(verdict.Restart, verdict.Reload)
		}
		if !strings.Contains(got, tc.want) {
			t.Errorf("%s: %s", name, got)
		}
	}
	other := configCheck{path: saveFile(t, t.TempDir()+"/n2", "cluster: shed\nnode: n2\ninterface: none0"), installed: installed, otherHost: true}
	if _, err := other.run(t.Context()); err != nil {
		t.Errorf("for another host: %v", err)
	}
}

func TestConfigCheckOnCandidate(t *testing.T) {
	dir := t.TempDir()
	if _, err := peer.Init(dir+"/pki", dir+"/gossip.key", "home", "n1"); err != nil {
		t.Fatal(err)
	}
	installed := saveFile(t, dir+"/relevo.yaml", fmt.Sprintf("cluster: home\nnode: n1\ndata_dir: %s/lib\npeer: {pki_dir: %[1]s/pki}\n"+
		"gossip: {key_file: %[1]s/gossip.key}\ncandidate: {control_plane: {kind: k3s}, vip: {address: 203.0.113.9/24, port: 6443, interface: lo}}\n", dir))
	unitState := func(_ context.Context, unit string) (systemd.State, error) {
		if unit == "none.service" {
			return systemd.State{Load: "not-found"}, nil
		}
		return systemd.State{Load: "loaded"}, nil
	}
	const otherVIP = "candidate: {vip: {address: 203.0.113.8/24}}"
	for name, tc := range map[string]struct{ dropIn, master, fails, warns string }{
		"as installed":            {master: "n2"},
		"no such unit":            {dropIn: "candidate: {control_plane: {units: [none.service]}}", fails: "a.yaml:1: candidate.control_plane.units: none.service is not-found"},
		"no such standby unit":    {dropIn: "candidate: {control_plane: {standby_units: [none.service]}}", warns: "none.service is not-found"},
		"another virtual IP":      {dropIn: otherVIP, master: "n2", fails: "a.yaml:1: candidate.vip.address: the cluster has the virtual IP 203.0.113.9/24"},
		"another port":            {dropIn: "candidate: {vip: {port: 6444}}", master: "n2", warns: "clients find the API at port 6443"},
		"on the only candidate":   {dropIn: otherVIP, master: "n1"},
		"without a master":        {dropIn: otherVIP},
		"DNS at a foreign place":  {dropIn: "dns: {listen: 203.0.113.7}", warns: "a.yaml:1: dns.listen: 203.0.113.7 is no address of this host"},
		"DNS at the virtual IP":   {dropIn: "dns: {listen: 203.0.113.9}"},
		"DNS at all addresses":    {dropIn: "dns: {listen: 0.0.0.0}"},
		"HTTP at a foreign place": {dropIn: "http: {listen: 203.0.113.7:7948}", warns: "http.listen"},
	} {
		saveFile(t, dir+"/relevo.d/a.yaml", tc.dropIn)
		check := configCheck{path: installed, installed: installed, askAgent: noAgent, unitState: unitState}
		check.askStatus = func(context.Context) (api.Status, error) {
			s := api.Status{VIP: &api.VIP{Address: "203.0.113.9/24"}}
			if tc.master != "" {
				s.Master = &api.Master{Node: tc.master, APIURL: "https://203.0.113.9:6443"}
			}
			return s, nil
		}
		verdict, err := check.run(t.Context())
		if (err != nil) != (tc.fails != "") || !strings.Contains(fmt.Sprint(err), tc.fails) {
			t.Errorf("%s: %v, want %q", name, err, tc.fails)
		} else if err == nil && ((len(verdict.Notes) > 0) != (tc.warns != "") || !strings.Contains(fmt.Sprint(verdict.Notes), tc.warns)) {
			t.Errorf("%s: the notes are %q, want %q", name, verdict.Notes, tc.warns)
		}
	}
}

// TestReloadFails runs the first ExecReload= of the unit.
func TestReloadFails(t *testing.T) {
	unit, err := os.ReadFile("../../../systemd/relevo.service")
	noError(t, err)
	_, rest, _ := strings.Cut(string(unit), "\nExecReload=")
	line, _, _ := strings.Cut(rest, "\n")
	command, isOurs := strings.CutPrefix(line, "/usr/bin/relevo ")
	if !isOurs {
		t.Fatalf("a reload begins with %q", line)
	}
	dir := t.TempDir()
	path := saveFile(t, dir+"/relevo.yaml", "cluster: home\nnode: n1\ndata_dir: "+dir)
	for dropIn, want := range map[string]string{"max_lag: 20s": "", "max_log: 20s": "a.yaml:1:1"} {
		saveFile(t, dir+"/relevo.d/a.yaml", dropIn)
		if code, _, errs := relevo(t, nil, command, path); (code == ExitOK) != (want == "") || !strings.Contains(errs, want) {
			t.Errorf("%s: exit code %d: %s", dropIn, code, errs)
		}
	}
}

func TestConfigCheckBeforeJoin(t *testing.T) {
	dir := t.TempDir()
	saveFile(t, dir+"/relevo.d/0.yaml", "peer: {pki_dir: "+dir+"/pki}")
	for _, tc := range []struct {
		name, text string
		ok         bool
	}{
		{"a.yaml", "{lease_ttl: 9s, kubernetes: {conditions: true}, candidate: {priority: 2}}", true},
		{"a.yaml", "candidate: {priority: 200}", false},
		{"a.yaml", "interface: none0", false},
		{"a.conf", "", false},
	} {
		check := configCheck{path: dir + "/relevo.yaml", installed: dir + "/relevo.yaml", askAgent: noAgent,
			dropIns: []string{tc.name + "=" + saveFile(t, dir+"/source", tc.text)}}
		if _, err := check.run(t.Context()); (err == nil) != tc.ok {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}

// TestRestartKeepsRoles replaces the file of a standby by a template.
func TestRestartKeepsRoles(t *testing.T) {
	dir := t.TempDir()
	base := "cluster: home\nnode: n1\ndata_dir: " + dir + "\n"
	saveFile(t, dir+"/relevo.d/a.yaml", "lease_ttl: 9s")
	run := t.TempDir()
	start := func() (*config.Config, error) {
		fallback := configFallback{path: dir + "/relevo.yaml", dir: run, clock: func() time.Duration { return 0 }}
		cfg, _, err := fallback.load()
		if err == nil {
			fallback.recordStart()
			noError(t, cfg.RecordRoles())
		}
		return cfg, err
	}
	withVIP := strings.Replace(candidateSection, "}}", "}, vip: {address: 10.0.0.9/24, port: 6443}}", 1)
	saveFile(t, dir+"/relevo.yaml", base+withVIP)
	if _, err := start(); err != nil {
		t.Fatal(err)
	}
	record, err := os.Stat(dir + "/candidate.yaml")
	noError(t, err)
	for i, template := range []string{base, base, base + candidateSection} {
		if i > 0 { // A boot empties that directory.
			run = t.TempDir()
		}
		saveFile(t, dir+"/relevo.yaml", template)
		if _, err := start(); !errors.Is(err, config.ErrRoleLost) || !strings.Contains(err.Error(), "back from "+dir+"/candidate.yaml") {
			t.Errorf("the restart by hand: %v", err)
		}
		if cfg, err := start(); err != nil || len(cfg.Roles()) != 2 || cfg.LeaseTTL != 9*time.Second {
			t.Errorf("the restart by systemd: %v, %+v", err, cfg)
		}
	}
	if now, err := os.Stat(dir + "/candidate.yaml"); err != nil || !os.SameFile(record, now) {
		t.Errorf("the record was written again (%v)", err)
	}
	for _, text := range []string{base + "candidate: false", base} {
		saveFile(t, dir+"/relevo.yaml", text)
		if cfg, err := start(); err != nil || cfg.Candidate != nil {
			t.Errorf("on purpose: %v, %+v", err, cfg)
		}
	}
}

// TestUpgradeForgetsOutdatedRoles runs a function of preinst. Release 8 may have run without `candidate:` meanwhile.
func TestUpgradeForgetsOutdatedRoles(t *testing.T) {
	script, err := os.ReadFile("../../../packaging/preinst")
	noError(t, err)
	functions, _, _ := strings.Cut(string(script), "case \"$1\" in")
	dir := t.TempDir()
	cfg, err := config.Parse(strings.NewReader("cluster: home\nnode: n1\ndata_dir: "+dir+"\n"+candidateSection), "")
	noError(t, err)
	shown := saveFile(t, dir+"/shown", cfg.YAML())
	for unit, stays := range map[string]bool{"../../../systemd/relevo.service": true, saveFile(t, dir+"/release8.service", "ExecReload=/bin/kill"): false} {
		noError(t, cfg.RecordRoles())
		out, err := exec.CommandContext(t.Context(), "sh", "-c", functions+"relevo() { cat "+shown+"; }; forget_outdated_roles "+unit).CombinedOutput()
		if err != nil || (config.Recorded(dir) != nil) != stays {
			t.Errorf("%s: %v, the record should stay: %v\n%s", unit, err, stays, out)
		}
	}
}
