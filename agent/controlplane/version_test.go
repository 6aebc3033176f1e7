package controlplane

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func facts(programs ...string) Facts {
	f := Facts{Kind: "units"}
	for _, p := range programs {
		name, v, _ := strings.Cut(p, " ")
		f.Programs = append(f.Programs, Program{Name: name, Version: v})
	}
	return f
}

// older compares two versions that must be valid.
func older(t *testing.T, a, b string) bool {
	t.Helper()
	x, ok := parseVersion(a)
	y, known := parseVersion(b)
	if !ok || !known {
		t.Errorf("%q or %q is no version", a, b)
		return false
	}
	return x.olderThan(y)
}

func TestOlderThan(t *testing.T) {
	order := strings.Fields("v0.16.4 v0.17.0 v1.9.9+k3s1 v1.34.1-rc1+k3s1 v1.34.1+k3s1 v1.34.1+k3s2 v1.34.1+k3s10 " +
		"v1.34.2-rc1+k3s1 v1.34.2-rc2+k3s1 v1.34.2+k3s1 v1.34.10+k3s1 v1.35.0-alpha.1+k3s1 v1.35.0+k3s1")
	for i, a := range order {
		for j, b := range order {
			if got := older(t, a, b); got != (i < j) {
				t.Errorf("%s older than %s: %v", a, b, got)
			}
		}
	}
	// Within one release of Kubernetes only k3s's own releases have an order.
	alike := strings.Fields("v1.34.1 v1.34.1+k3s-24fc436e v1.34.1+vendor.7 v1.34.1+k3s2")
	for _, a := range alike {
		for _, b := range alike {
			if older(t, a, b) {
				t.Errorf("%s is called older than %s", a, b)
			}
		}
	}
	for _, s := range []string{"", "dev", "v0.0.0-master", "v0.0.0-master+", "1.34.1", "v1", "v99999999999999999999.1.1"} {
		if v, ok := parseVersion(s); ok {
			t.Errorf("%q is the version %v", s, v)
		}
	}
}

func TestSkew(t *testing.T) {
	running := facts("k3s v1.34.1+k3s1")
	running.Running = "v1.33.5+k3s1" // upgraded, and not restarted yet
	unmarked := facts("k3s v1.34.1+k3s1")
	unmarked.Running = "v0.0.0-master"
	for _, tc := range []struct {
		own, master Facts
		want        string // "" = none; a leading ! blocks
		do          string
	}{
		{facts("k3s v1.34.1+k3s1"), facts("k3s v1.34.1+k3s1"), "", ""},
		{facts("k3s v1.34.1+k3s1"), facts("k3s v1.34.3+k3s2"), "!k3s v1.34.1+k3s1 here, v1.34.3+k3s2 on the master", "put k3s v1.34.3+k3s2 in place here (docs/"},
		{facts("k3s v1.34.1+k3s1"), facts("k3s v1.34.1+k3s2"), "!an older one must not take over", "put k3s v1.34.1+k3s2 in"},
		{facts("k3s v1.34.1-rc1+k3s1"), facts("k3s v1.34.1+k3s1"), "!an older one must not take over", "put k3s v1.34.1+k3s1 in"},
		{facts("k3s v1.34.2+k3s1"), facts("k3s v1.34.1+k3s1"), "a failover to this host is an upgrade", "put k3s v1.34.2+k3s1 in place on the other standbys"},
		{facts("k3s v1.33.9+k3s1"), facts("k3s v1.34.1+k3s1"), "!k3s v1.33.9+k3s1 here, v1.34.1+k3s1 on the master", "put k3s"},
		{facts("k3s v1.35.0+k3s1"), facts("k3s v1.34.1+k3s1"), "a failover to this host is an upgrade", "relevo switchover"},
		{facts("k3s v1.36.0+k3s1"), facts("k3s v1.34.1+k3s1"), "!must not skip a minor version", "put k3s v1.35 in place here first"},
		{facts("k3s v1.33.9+k3s1"), running, "a failover to this host is an upgrade", "put k3s v1.33.9"},
		{facts("k3s v1.33.4+k3s1"), running, "!k3s v1.33.4+k3s1 here, v1.33.5+k3s1 on the master", "put k3s v1.33.5"},
		{facts("k3s v1.33.9+k3s1"), unmarked, "!on the master", "put k3s v1.34.1"},
		{facts("k3s v2.0.0+k3s1"), facts("k3s v1.34.1+k3s1"), "!v2.0.0", "v1.35"},
		{facts("kube-apiserver v1.33.0", "kine v0.16.4"), facts("kube-apiserver v1.33.0", "kine v0.17.0"), "!kine v0.16.4 here, v0.17.0 on the master", "put kine v0.17.0 in place here"},
		{facts("kine v0.17.0"), facts("kine v0.14.1"), "a failover to this host is an upgrade", "put kine v0.17.0 in place on"},
		{facts("kube-apiserver v0.0.0-master"), facts("kube-apiserver v1.34.0"), "", ""}, // not known
		{facts("kube-apiserver "), facts("kube-apiserver v1.34.0"), "", ""},
		{facts("kube-apiserver v1.34.0"), Facts{}, "", ""},
		{facts("k3s v1.34.0"), facts("kube-apiserver v1.33.0"), "", ""},
	} {
		got := Skew(tc.own, tc.master)
		want, blocks := strings.CutPrefix(tc.want, "!")
		if len(got) > 1 || (len(got) == 0) != (want == "") || len(got) == 1 && (got[0].Blocks != blocks || !strings.Contains(got[0].What, want) || !strings.Contains(got[0].Do, tc.do)) {
			t.Errorf("%+v and %+v: %+v, want %q, %q", tc.own.Programs, tc.master.Programs, got, tc.want, tc.do)
		}
	}
}

// board is a host with k3s during an upgrade: the installed version, and the version that its
// process, server or agent, was started from.
type board struct{ installed, runs string }

// TestUpgrade goes through the upgrade of docs/k3s.md step by step. After each step some host
// could take over, and no kubelet is newer than its API server, even if the master is lost
// then.
func TestUpgrade(t *testing.T) {
	const from = "v1.34.1+k3s1"
	for _, to := range []string{"v1.34.1+k3s2", "v1.34.2+k3s1", "v1.35.0+k3s1"} {
		master := "n1"
		boards := map[string]*board{"n1": {from, from}, "n2": {from, from}, "n3": {from, from}}
		judge := func(name string) string {
			m := facts("k3s " + boards[master].installed)
			m.Running = boards[master].runs
			found := Skew(facts("k3s "+boards[name].installed), m)
			switch {
			case len(found) == 0:
				return "ready"
			case found[0].Blocks:
				return "blocked"
			}
			return "warned"
		}
		for _, step := range []struct{ do, says string }{
			{"restart n1", "n2 ready, n3 ready"},
			{"install n2", "n2 warned, n3 ready"},
			{"install n3", "n2 warned, n3 warned"},
			{"switchover n2", "n1 blocked, n3 ready"},
			{"install n1", "n1 ready, n3 ready"},
			{"restart n1", "n1 ready, n3 ready"},
			{"restart n3", "n1 ready, n3 ready"},
			{"switchover n1", "n2 ready, n3 ready"},
			{"switchover n2", "n1 ready, n3 ready"},
		} {
			verb, name, _ := strings.Cut(step.do, " ")
			b := boards[name]
			switch verb {
			case "install":
				b.installed = to
			case "restart":
				b.runs = b.installed
			case "switchover": // both boards start the other unit
				if judge(name) == "blocked" {
					t.Errorf("%s: %s is refused", to, step.do)
				}
				boards[master].runs, b.runs, master = boards[master].installed, b.installed, name
			}
			var says []string
			ready := 0
			for _, name := range []string{"n1", "n2", "n3"} {
				if older(t, boards[master].runs, boards[name].runs) {
					t.Errorf("%s: after %q the kubelet of %s is newer than the API server", to, step.do, name)
				}
				if name == master {
					continue
				}
				judged := judge(name)
				says = append(says, name+" "+judged)
				if judged == "blocked" {
					continue
				}
				ready++
				if older(t, boards[name].installed, boards[master].installed) {
					t.Errorf("%s: after %q, and a failover to %s, the kubelet of %s would be newer than the API server", to, step.do, name, master)
				}
			}
			if got := strings.Join(says, ", "); got != step.says || ready == 0 {
				t.Errorf("%s: after %q status says %s, not %s", to, step.do, got, step.says)
			}
		}
	}
}

// TestWhyNoVersion checks that the error has the reason that a program gives.
func TestWhyNoVersion(t *testing.T) {
	path := filepath.Join(t.TempDir(), "k3s")
	if err := os.WriteFile(path, []byte("#!/bin/sh\necho 'config.yaml: line 3' >&2\necho more >&2\nexit 1\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	if _, err := new(versionCache).program(t.Context(), path); err == nil || !strings.HasSuffix(err.Error(), "--version` fails: exit status 1: \"config.yaml: line 3\"") {
		t.Error(err)
	}
}

func TestLosesObjects(t *testing.T) {
	for version, loses := range map[string]bool{"v0.17.2": false, "v0.17.3": true, "v0.17.5": true, "v0.17.8": false, "": false} {
		if isKineThatLosesWrites(Program{Name: "kine", Version: version}) != loses {
			t.Errorf("kine %q: want %v", version, loses)
		}
	}
	if isKineThatLosesWrites(Program{Name: "k3s", Version: "v0.17.5"}) {
		t.Error("k3s is not kine")
	}
}
