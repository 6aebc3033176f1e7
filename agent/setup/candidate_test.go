package setup

import (
	"bytes"
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/systemd"
)

// ofMaster returns what the members tell of a master with own units. Its datastore lies in dir.
func ofMaster(dir, more string) *peer.Candidacy {
	return &peer.Candidacy{Node: "pi1", Address: "192.0.2.1", Section: `candidate:
  control_plane:
    kind: units
    units: [kine.service, kube-apiserver.service]
    datastore: {kind: kine, path: ` + dir + `/state.db}
    identity: [/etc/kubernetes/pki]
    api: {url: "https://127.0.0.1:6443", ca_file: /etc/kubernetes/pki/ca.crt, token_file: /etc/kubernetes/relevo.token}
` + more, Units: []peer.UnitFiles{{Unit: "none-kine.service", Program: "/nowhere/bin/kine", Files: []string{"/nowhere/system/kine.service"}}}}
}

// TestJoinCandidate joins a host that has no part of the control plane yet. With --candidate it gets the
// whole section; without it the section waits in comments. A member may also tell nothing.
func TestJoinCandidate(t *testing.T) {
	a := newBox(t)
	a.must("", "init", "--cluster", "home", "--node", "pi1")
	var tok, old peer.Token
	at := a.lets(t, &tok, false, ofMaster(a.path("kine"), ""))
	join := func(b box, tok peer.Token, at string, flags ...string) (*config.Config, string) {
		t.Helper()
		out := b.must("", append([]string{"join", "--no-start", "--node", "pi2", "--address", at, tok.String()}, flags...)...)
		c, err := config.Load(b.path("etc/relevo.yaml"))
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return c, out
	}
	c, out := join(newBox(t), tok, at, "--candidate")
	if c.Candidate == nil || c.Candidate.ControlPlane.Datastore.Path != a.path("kine/state.db") || !slices.Equal(c.Candidate.ControlPlane.Identity, []string{"/etc/kubernetes/pki"}) {
		t.Errorf("%+v", c.Candidate)
	}
	for _, want := range []string{"becomes a candidate, with the settings of pi1", "kine.service kube-apiserver.service", "sudo mkdir -p -m 700 " + a.path("kine") + "\n",
		"sudo true && ssh 192.0.2.1 tar -C / -chf - nowhere/bin/kine nowhere/system/kine.service | sudo tar -C / -xf -\n"} {
		if !strings.Contains(out, want) {
			t.Errorf("join says nothing of %q:\n%s", want, out)
		}
	}

	b := newBox(t)
	if c, out = join(b, tok, at); c.Candidate != nil || !strings.Contains(out, "If it shall, "+b.path("etc/relevo.yaml")+" says how") {
		t.Errorf("%+v\n%s", c.Candidate, out)
	}
	text, _ := os.ReadFile(b.path("etc/relevo.yaml"))
	head, tail, _ := strings.Cut(string(text), "#candidate:")
	c, err := config.Parse(strings.NewReader(head+"candidate:"+strings.ReplaceAll(tail, "\n#", "\n")), "without #")
	if err != nil || c.Candidate == nil || c.Candidate.ControlPlane.Datastore.Path != a.path("kine/state.db") {
		t.Errorf("the section in comments: %v\n%s", err, text)
	}

	at = a.lets(t, &old, false)
	if c, out = join(newBox(t), old, at, "--candidate"); c.Candidate != nil || !strings.Contains(out, "copy the section `candidate:` from the master's") {
		t.Errorf("%+v\n%s", c.Candidate, out)
	}
	d := newBox(t)
	if err := os.MkdirAll(d.path("etc"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(d.path("etc/relevo.yaml"), []byte("cluster: home\nnode: pi2\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	d.mustFail("nothing was changed: --candidate writes a new configuration", "", "join", "--candidate", "--address", at, old.String())
}

// TestJoinLikeMaster checks when a host becomes a candidate with the master's units.
func TestJoinLikeMaster(t *testing.T) {
	survey := func(string) (detect.Network, error) {
		return detect.Network{Own: netip.MustParsePrefix("192.168.1.20/24")}, nil
	}
	dir := t.TempDir()
	vip := func(a string) string { return "  vip: {address: " + a + "/24, port: 6443}\n" }
	newer := ofMaster(dir, "")
	newer.Section = strings.Replace(newer.Section, "    kind: units", "    since_2030: yes\n    kind: units", 1)
	withData := t.TempDir()
	if err := os.WriteFile(withData+"/state.db", []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	units := detect.Found{Kind: detect.Units, What: "units", New: true}
	for name, c := range map[string]struct {
		found     detect.Found
		wanted    bool
		told      *peer.Candidacy
		candidate bool
		says      string
	}{
		"it has the units":             {units, false, ofMaster(dir, vip("192.168.1.100")), true, "virtual IP     192.168.1.100"},
		"it has nothing":               {detect.Found{Kind: detect.Nothing}, false, ofMaster(dir, ""), false, "will not take over"},
		"it has nothing, and shall":    {detect.Found{Kind: detect.Nothing}, true, ofMaster(dir, ""), true, "becomes a candidate"},
		"a worker":                     {detect.Found{Kind: detect.Kubelet}, true, ofMaster(dir, ""), true, "becomes a candidate"},
		"it has data":                  {detect.Found{Kind: detect.Nothing}, true, ofMaster(withData, ""), false, "a datastore of its own"},
		"another network":              {units, true, ofMaster(dir, vip("10.0.0.100")), false, "could not use the cluster's virtual IP, 10.0.0.100: it is not in this network"},
		"settings of a newer release":  {units, false, newer, false, "see the last step below"},
		"nothing told":                 {detect.Found{Kind: detect.Nothing}, true, nil, false, "the members did not tell"},
		"a k3s server that never ran":  {detect.Found{Kind: detect.K3sServer, What: "k3s", New: true}, true, ofMaster(dir, ""), false, "see the last step below"},
		"a host that is far too small": {detect.Found{Kind: detect.Units, New: true, VoteOnly: "it is small"}, true, ofMaster(dir, ""), false, "it is small"},
	} {
		p := target{PKI: "/etc/relevo/pki", Gossip: "/etc/relevo/gossip.key", Data: "/var/lib/relevo", told: c.told, wanted: c.wanted}
		var out bytes.Buffer
		p.candidateOf(&out, c.found, []string{"192.168.1.10:7946"}, survey)
		cfg, err := config.Parse(strings.NewReader(p.configText("home", "pi2")), "")
		if err != nil || (cfg.Candidate != nil) != c.candidate || p.asMaster != c.candidate || !strings.Contains(out.String(), c.says) {
			t.Errorf("%s: %v, %s\n%s", name, err, &out, p.candidate)
		}
	}
}

// TestJoinKeepsConfiguration checks that a host which joins its own cluster again is told what to do, since
// its configuration stays as it is.
func TestJoinKeepsConfiguration(t *testing.T) {
	for _, c := range []struct {
		existing config.Config
		copies   bool
	}{{config.Config{}, true}, {config.Config{Candidate: &config.Candidate{}}, false}} {
		p := target{existing: &c.existing, told: ofMaster(t.TempDir(), ""), wanted: true}
		var out bytes.Buffer
		p.candidateOf(&out, detect.Found{Kind: detect.Nothing}, nil, nil)
		if p.candidate != "" || strings.Contains(p.nextSteps(true), "copy the section `candidate:`") != c.copies || (out.Len() > 0) != c.copies {
			t.Errorf("%+v: %s%s", c.existing.Candidate, &out, p.nextSteps(true))
		}
	}
}

// TestLacking checks which files a host has to get from the master.
func TestLacking(t *testing.T) {
	units := []peer.UnitFiles{{Unit: "kine.service", Program: "/bin/kine", Files: []string{"/etc/kine.service", "/etc/default/k"}},
		{Unit: "kube-apiserver.service", Program: "/bin/kube", Files: []string{"/etc/kube.service", "/etc/default/k"}}}
	for name, c := range map[string]struct {
		runs  map[string]string
		there string
		want  string
	}{
		"nothing is there":       {nil, "", "/bin/kine /etc/kine.service /etc/default/k /bin/kube /etc/kube.service"},
		"the programs are there": {nil, "/bin/kine /bin/kube", "/etc/kine.service /etc/default/k /etc/kube.service"},
		"one program is missing": {map[string]string{"kine.service": "/bin/kine", "kube-apiserver.service": "/bin/kube"}, "/bin/kine", "/bin/kube"},
		"elsewhere":              {map[string]string{"kine.service": "/opt/kine", "kube-apiserver.service": "/opt/kube"}, "", ""},
	} {
		got := lacking(units, func(u string) systemd.Exec { return systemd.Exec{Path: c.runs[u]} }, func(f string) bool { return slices.Contains(strings.Fields(c.there), f) })
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// TestAwaitAgent checks that join returns when `relevo status` has an answer, also if the agent begins to
// listen later, and that it does not wait for ever.
func TestAwaitAgent(t *testing.T) {
	s := okStatus()
	socket := filepath.Join(t.TempDir(), "s")
	p := target{existing: &config.Config{Socket: socket}}
	var out bytes.Buffer
	done := make(chan struct{})
	go func() { defer close(done); p.awaitAgent(t.Context(), &out) }()
	if err := os.Symlink(serve(t, &fake{status: s}), socket); err != nil {
		t.Fatal(err)
	}
	<-done
	if !strings.HasPrefix(out.String(), "Waiting until the agent") || strings.Count(out.String(), "\n") != 1 {
		t.Errorf("%s", &out)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	out.Reset()
	p.existing.Socket += "-none"
	if p.awaitAgent(ctx, &out); !strings.Contains(out.String(), "It does not answer yet") {
		t.Errorf("%s", &out)
	}
}
