package setup

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/services"
)

// newcomer describes a host on which `relevo init` runs for the first time.
type newcomer struct {
	found   detect.Found
	taken   map[string]string
	answers string // what the user types; "" = there is no terminal
	flags   Init
	dropIn  string // is there before
}

func (n newcomer) init(t *testing.T) (cfg *config.Config, out string, err error) {
	t.Helper()
	dir := t.TempDir()
	f := n.flags
	f.Config, f.PKI, f.Gossip, f.Data = filepath.Join(dir, "relevo.yaml"), filepath.Join(dir, "pki"), filepath.Join(dir, "gossip.key"), filepath.Join(dir, "lib")
	f.Node = "n1"
	if n.dropIn != "" {
		writeDropIn(t, f.Config, n.dropIn)
	}
	f.Look = func(context.Context) detect.Found { return n.found }
	f.survey = func(string) (detect.Network, error) {
		return detect.Network{Interface: "eth0", Own: netip.MustParsePrefix("192.168.1.20/24"), Gateway: netip.MustParseAddr("192.168.1.1")}, nil
	}
	f.whoHas = func(_ context.Context, _ string, ip netip.Addr) (string, error) { return n.taken[ip.String()], nil }
	f.systemd = func() bool { return false }
	if n.answers != "" {
		f.In = bufio.NewReader(strings.NewReader(n.answers))
	}
	var b bytes.Buffer
	f.Out = &b
	_, err = f.Run(t.Context())
	f.End()
	if err == nil {
		cfg, err = config.Load(f.Config)
	} else if _, serr := os.Stat(f.Config); serr == nil {
		t.Errorf("a configuration was written though it failed: %v", err)
	}
	return cfg, b.String(), err
}

func TestInitLooks(t *testing.T) {
	k3s := detect.Found{Kind: detect.K3sServer, What: "a k3s server on SQLite"}
	worker := detect.Found{Kind: detect.K3sAgent, What: "a k3s agent", KnownAPIAddresses: []netip.Addr{netip.MustParseAddr("192.168.1.100")}}
	kubeadm := detect.Found{Kind: detect.Kubeadm, What: "a control plane made by kubeadm", Problem: "kubeadm with etcd is not supported yet", Do: "it can vote"}
	for name, c := range map[string]struct {
		n         newcomer
		fails     string
		says      string
		cluster   string
		candidate bool
		vip       string
	}{
		"all proposed":      {newcomer{found: k3s, answers: "\n\n"}, "", "It can be the master", "home", true, "192.168.1.250/24"},
		"all typed":         {newcomer{found: k3s, answers: "shed\n192.168.1.77\n"}, "", "It can be the master", "shed", true, "192.168.1.77/24"},
		"a bad name":        {newcomer{found: k3s, flags: Init{Cluster: "My Home", Vip: "none"}}, `create the cluster: cluster name "My Home": only a-z`, "", "", false, ""},
		"a bad name, typed": {newcomer{found: k3s, answers: "My Home\nshed\n\n"}, "", `cluster name "My Home": only a-z`, "shed", true, "192.168.1.250/24"},
		"corrected": {newcomer{found: k3s, taken: map[string]string{"192.168.1.9": "b8:27:eb:1:2:3"}, answers: "My Shed\nshed\n192.168.1.9\n10.0.0.1\nx\n192.168.1.8/24\n"},
			"", "192.168.1.9 is in use: b8:27:eb:1:2:3 answers for it", "shed", true, "192.168.1.8/24"},
		"none":                {newcomer{found: k3s, answers: "\nnone\n"}, "", "", "home", true, ""},
		"gone in the middle":  {newcomer{found: k3s, answers: "shed\n"}, "no answer", "", "", false, ""},
		"yes":                 {newcomer{found: k3s, flags: Init{Yes: true}}, "", "", "home", true, "192.168.1.250/24"},
		"yes, .250 taken":     {newcomer{found: k3s, taken: map[string]string{"192.168.1.250": "x"}, flags: Init{Yes: true}}, "", "", "home", true, "192.168.1.249/24"},
		"told already":        {newcomer{found: detect.Found{Kind: detect.K3sServer, KnownAPIAddresses: []netip.Addr{netip.MustParseAddr("192.168.1.100")}}, flags: Init{Yes: true}}, "", "already configured with 192.168.1.100", "home", true, "192.168.1.100/24"},
		"told its own":        {newcomer{found: detect.Found{Kind: detect.K3sServer, KnownAPIAddresses: []netip.Addr{netip.MustParseAddr("192.168.1.20")}}, flags: Init{Yes: true}}, "", "", "home", true, "192.168.1.250/24"},
		"told another net's":  {newcomer{found: detect.Found{Kind: detect.K3sServer, KnownAPIAddresses: []netip.Addr{netip.MustParseAddr("10.0.0.100")}}, flags: Init{Yes: true}}, "", "", "home", true, "192.168.1.250/24"},
		"a flag":              {newcomer{found: k3s, flags: Init{Cluster: "x", Vip: "192.168.1.5"}}, "", "", "x", true, "192.168.1.5/24"},
		"a flag that is bad":  {newcomer{found: k3s, flags: Init{Cluster: "x", Vip: "192.168.1.1"}}, "router's address", "", "", false, ""},
		"a flag with none":    {newcomer{found: k3s, flags: Init{Cluster: "x", Vip: "none"}}, "", "", "x", true, ""},
		"votes only, as told": {newcomer{found: k3s, flags: Init{Cluster: "x", VoteOnly: true}}, "", "It only votes", "x", false, ""},
		"a Zero":              {newcomer{found: detect.Found{Kind: detect.Nothing, What: "no Kubernetes", VoteOnly: "its processor is an ARMv6"}, flags: Init{Yes: true}}, "", "can vote, but never be the master", "home", false, ""},
		"kubeadm":             {newcomer{found: kubeadm, flags: Init{Yes: true}}, "not supported yet (it can vote); to create a cluster in which this host only votes, use --vote-only", "", "", false, ""},
		"kubeadm, votes only": {newcomer{found: kubeadm, flags: Init{Yes: true, VoteOnly: true}}, "", "not supported yet", "home", false, ""},
		"a k3s agent":         {newcomer{found: worker, answers: "\n\n"}, "its server is at 192.168.1.100: run `sudo relevo init` on the host that has the control plane", "", "", false, ""},
		"a k3s agent, yes":    {newcomer{found: worker, flags: Init{Yes: true, Another: true}}, "--vote-only", "", "", false, ""},
		"one that only votes": {newcomer{found: worker, flags: Init{Yes: true, VoteOnly: true}}, "", "It only votes", "home", false, ""},
		"one that never ran":  {newcomer{found: detect.Found{Kind: detect.Units, What: "kine", Datastore: "/k.db", New: true}, flags: Init{Yes: true}}, "/k.db does not exist, so it has never run: run `sudo relevo init` on the host", "", "", false, ""},
		"a kubelet":           {newcomer{found: detect.Found{Kind: detect.Kubelet, What: "a node"}, flags: Init{Yes: true}}, "this host is a node: run", "", "", false, ""},
		"a flag for nothing":  {newcomer{found: detect.Found{Kind: detect.Nothing}, flags: Init{Cluster: "x", Vip: "192.168.1.5"}}, "", "--vip is ignored", "x", false, ""},
		"a script":            {newcomer{found: detect.Found{Kind: detect.Nothing}}, "needs a name", "", "", false, ""},
	} {
		t.Run(name, func(t *testing.T) {
			cfg, out, err := c.n.init(t)
			vip, founded := outcome(t, c.fails, cfg, out, err)
			if !founded {
				return
			}
			if cfg.Cluster != c.cluster || (cfg.Candidate != nil) != c.candidate || vip != c.vip || !strings.Contains(out, c.says) {
				t.Errorf("cluster %s, candidate %+v\n%s", cfg.Cluster, cfg.Candidate, out)
			}
		})
	}
}

// TestInitStandby checks that a configured candidate that runs the units of a standby creates no
// cluster: after a minute it would start a second control plane with an empty datastore.
func TestInitStandby(t *testing.T) {
	for name, c := range map[string]struct {
		runs     []string
		answer   string
		voteOnly bool
		vip      string
		fails    string
	}{
		"a worker":         {runs: []string{"k3s-agent.service"}, fails: "this host runs k3s-agent.service, so it belongs to a control plane on another host"},
		"the server":       {runs: []string{"k3s.service"}, answer: "no"},
		"both":             {runs: []string{"k3s.service", "k3s-agent.service"}},
		"nothing yet":      {},
		"nothing, and new": {answer: "yes\n"},
		"nothing, and not": {answer: "\n", fails: "run `sudo relevo init` on the host that has the control plane"},
		"it shall not be":  {voteOnly: true, fails: "remove the section `candidate:`"},
		"another address":  {vip: "192.168.1.5", fails: "set candidate.vip there"},
	} {
		b := newBox(t)
		text := "cluster: home\nnode: n1\ndata_dir: " + b.path("lib") + "\ngossip: {key_file: " + b.path("etc/gossip.key") + "}\npeer: {pki_dir: " + b.path("etc/pki") + "}\ncandidate: {control_plane: {kind: k3s, data_dir: " + b.path("k3s") + "}}\n"
		if err := os.Mkdir(b.path("etc"), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(b.path("etc/relevo.yaml"), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		f := Init{survey: cableAndWiFi, Config: b.path("etc/relevo.yaml"), VoteOnly: c.voteOnly, Vip: c.vip, Out: &bytes.Buffer{}, systemd: func() bool { return false },
			Look: func(context.Context) detect.Found { return detect.Found{} },
			runs: func(_ context.Context, units []string) (out []string, _ error) {
				for _, u := range units {
					if slices.Contains(c.runs, u) {
						out = append(out, u)
					}
				}
				return out, nil
			}}
		if c.answer != "" {
			f.In = bufio.NewReader(strings.NewReader(c.answer))
		}
		_, err := f.Run(t.Context())
		f.End()
		if (err == nil) != (c.fails == "") || err != nil && !strings.Contains(err.Error(), c.fails) {
			t.Errorf("%s: %v", name, err)
		}
		if _, serr := os.Stat(b.path("etc/pki")); (serr == nil) != (c.fails == "") {
			t.Errorf("%s: %v", name, serr)
		}
	}
}

// TestOwnName checks that a host never joins under the name localhost.
func TestOwnName(t *testing.T) {
	for host, want := range map[string]string{"Pi-One.local": "pi-one", "localhost": "", "localhost.localdomain": "", "bad_name": ""} {
		got, err := OwnName("", func() (string, error) { return host, nil })
		if got != want || (err == nil) != (want != "") || err != nil && !strings.Contains(err.Error(), "--node") {
			t.Errorf("%s: %q, %v", host, got, err)
		}
	}
	if got, err := OwnName("n1", nil); got != "n1" || err != nil {
		t.Errorf("%q, %v", got, err)
	}
}

// outcome checks the result of init: an error that contains fails or, if that is empty, a
// configuration. It returns the virtual IP.
func outcome(t *testing.T, fails string, cfg *config.Config, out string, err error) (vip string, founded bool) {
	t.Helper()
	if fails != "" {
		if err == nil || !strings.Contains(err.Error(), fails) {
			t.Errorf("%v\n%s", err, out)
		}
		return "", false
	}
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if cfg.Candidate != nil && cfg.Candidate.VIP != nil {
		vip = cfg.Candidate.VIP.Address.String()
	}
	return vip, true
}

// TestInitBeside checks that init reports an existing cluster, and does not create a second one by
// accident.
func TestInitBeside(t *testing.T) {
	k3s := detect.Found{Kind: detect.K3sServer, What: "a k3s server on SQLite"}
	home := []api.Neighbour{{Cluster: "home", ClusterID: "5f2a9c0b1d3e4f60", Nodes: []string{"n1", "n2"}, VIP: "192.168.1.250"}}
	for name, c := range map[string]struct {
		n       newcomer
		fails   string
		cluster string
		vip     string
	}{
		"a person, who did not know":   {newcomer{answers: "\n"}, "nothing was founded: to join home, run `sudo relevo token create` on n1", "", ""},
		"a person, who knows":          {newcomer{answers: "maybe\nyes\n\n\n"}, "", "home2", "192.168.1.249/24"},
		"the same name, typed":         {newcomer{answers: "yes\nhome\nshed\n192.168.1.250\n192.168.1.9\n"}, "", "shed", "192.168.1.9/24"},
		"--yes":                        {newcomer{flags: Init{Yes: true}}, "--another", "", ""},
		"a script":                     {newcomer{flags: Init{Cluster: "shed"}}, "--another", "", ""},
		"--another":                    {newcomer{flags: Init{Yes: true, Another: true}}, "", "home2", "192.168.1.249/24"},
		"--another, the same name":     {newcomer{flags: Init{Yes: true, Another: true, Cluster: "home"}}, "is on this network already", "", ""},
		"--another, its virtual IP":    {newcomer{flags: Init{Another: true, Cluster: "shed", Vip: "192.168.1.250"}}, "the virtual IP of the cluster home", "", ""},
		"--another, no virtual IP":     {newcomer{flags: Init{Another: true, Cluster: "shed", Vip: "none"}}, "", "shed", ""},
		"a virtual IP that it is told": {newcomer{found: detect.Found{KnownAPIAddresses: []netip.Addr{netip.MustParseAddr("192.168.1.250")}}, flags: Init{Another: true, Yes: true}}, "the virtual IP of the cluster home", "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			told := c.n.found.KnownAPIAddresses
			c.n.found = k3s
			c.n.found.KnownAPIAddresses = told
			c.n.flags.Neighbours = func(context.Context, string) []api.Neighbour { return home }
			cfg, out, err := c.n.init(t)
			if !strings.Contains(out, "home (5f2a9c0b…) is on this network already, with n1, n2") {
				t.Errorf("the neighbour is not told: %s", out)
			}
			got, founded := outcome(t, c.fails, cfg, out, err)
			if !founded {
				return
			}
			if cfg.Cluster != c.cluster || got != c.vip {
				t.Errorf("cluster %s with %s\n%s", cfg.Cluster, got, out)
			}
		})
	}
}

// TestInitTogether checks that init warns of a cluster that was created at the same moment, with
// the same advice on both hosts, but not of one that it has reported before.
func TestInitTogether(t *testing.T) {
	status := okStatus()
	status.ClusterID, status.Quorum.HaveQuorum, status.Role = "5f2a9c0b1d3e4f60", true, api.RoleVoter
	shed := api.Neighbour{Cluster: "shed", ClusterID: "77777777", Nodes: []string{"p1"}}
	for id, keep := range map[string]string{"0a0a0a0a0a0a": "keep the other", "aaaaaaaaaaaa": "keep this one"} {
		home := api.Neighbour{Cluster: "home", ClusterID: id, Nodes: []string{"n2", "n3\x1b"}}
		var out bytes.Buffer
		f := Init{Out: &out, backend: "auto", tells: keep == "keep this one", near: []api.Neighbour{shed}, Neighbours: func(_ context.Context, backend string) []api.Neighbour {
			if backend != "auto" {
				t.Errorf("looked with %q", backend)
			}
			return []api.Neighbour{{Cluster: "home", ClusterID: status.ClusterID, Nodes: []string{"n1"}}, home, shed}
		}}
		if err := f.Welcome(t.Context(), Agent{Client: api.NewClient(serve(t, &fake{status: status}))}, func(api.Status) string { return "" }); err != nil {
			t.Fatal(err)
		}
		got := out.String()
		if want := "At the same moment the cluster home (" + id[:8] + "…) was created on this network, with n2, n3?."; !strings.Contains(got, want) || !strings.Contains(got, keep) || strings.Count(got, "same moment") != 1 {
			t.Errorf("%s\nlacks %q, %q", got, want, keep)
		}
		if !strings.Contains(got, "sudo relevo join ") || strings.Contains(got, " --candidate\n") != f.tells {
			t.Errorf("there is no token, or --candidate is not told as it should: %v\n%s", f.tells, got)
		}
	}
}

// TestInitBlind checks what init says if it cannot read the network.
func TestInitBlind(t *testing.T) {
	f := Init{survey: func(string) (detect.Network, error) { return detect.Network{}, errors.New("no interface") }, Out: &bytes.Buffer{}}
	if _, err := f.chooseVIP(t.Context(), detect.Found{}); err != nil || !strings.Contains(f.Out.(*bytes.Buffer).String(), "No virtual IP") {
		t.Errorf("%v %s", err, f.Out)
	}
	f.Vip = "192.168.1.9"
	if _, err := f.chooseVIP(t.Context(), detect.Found{}); err == nil || !strings.Contains(err.Error(), "no interface") {
		t.Errorf("%v", err)
	}
}

// TestJoinLooks checks that a joining host becomes a candidate only if everything needed for that
// is known.
func TestJoinLooks(t *testing.T) {
	survey := func(string) (detect.Network, error) {
		return detect.Network{Own: netip.MustParsePrefix("192.168.1.20/24")}, nil
	}
	for _, c := range []struct {
		found     detect.Found
		candidate bool
		says      string
	}{
		{detect.Found{Kind: detect.K3sAgent, KnownAPIAddresses: []netip.Addr{netip.MustParseAddr("192.168.1.100")}}, true, "can take over as the master"},
		{detect.Found{Kind: detect.K3sAgent, KnownAPIAddresses: []netip.Addr{netip.MustParseAddr("10.0.0.1")}}, false, ""},
		{detect.Found{Kind: detect.K3sAgent, KnownAPIAddresses: []netip.Addr{netip.MustParseAddr("192.168.1.10")}}, false, "connects to 192.168.1.10, a\nmember's own address"},
		{detect.Found{Kind: detect.K3sServer}, false, "data of its own"},
		{detect.Found{Kind: detect.Units, What: "units", Datastore: "/k.db", Runs: true}, false, "data of its own, in /k.db. It keeps running"},
		{detect.Found{Kind: detect.Units, What: "units", Datastore: "/k.db"}, false, "in /k.db. It is stopped, and stays as it is.\nThe host does not become a candidate: the data may be another cluster's.\ndocs/own-units.md"},
		{detect.Found{Kind: detect.Units, What: "units", New: true}, false, "not a candidate yet: see the last step"},
		{detect.Found{Kind: detect.K3sServer, What: "k3s", New: true}, false, "not a candidate yet: see the last step"},
		{detect.Found{Kind: detect.K3sAgent, VoteOnly: "it is small"}, false, "it is small"},
		{detect.Found{Kind: detect.Nothing}, false, ""},
		{detect.Found{Kind: detect.K3sAgent, What: "a k3s agent", Problem: "it was a server once", Do: "move that away"}, false, "It has a k3s agent: it was a server once; move that away."},
	} {
		var p target
		var out bytes.Buffer
		p.candidateOf(&out, c.found, []string{"192.168.1.11:7946", "192.168.1.10:7946"}, survey)
		if (p.candidate != "") != c.candidate || !strings.Contains(out.String(), c.says) || (c.says == "") != (out.Len() == 0) {
			t.Errorf("%+v: %q, %s", c.found, p.candidate, &out)
		}
		for _, started := range []bool{false, true} {
			next := p.nextSteps(started)
			if strings.Contains(next, "copy the section `candidate:`") != c.found.New || !strings.HasPrefix(next, "Next:") {
				t.Errorf("%+v, started %v: %s", c.found, started, next)
			}
		}
	}
}

// TestInitOvertaken checks that init notices a cluster that appears while it looks for a free
// address or waits for an answer.
func TestInitOvertaken(t *testing.T) {
	home := []api.Neighbour{{Cluster: "home", ClusterID: "5f2a9c0b1d3e4f60", Nodes: []string{"n2"}}}
	for another, fails := range map[bool]string{false: "the cluster home was created a moment ago, with n2: to join it, run `sudo relevo token create` on n2", true: ""} {
		looked := 0
		n := newcomer{found: detect.Found{Kind: detect.Nothing}, flags: Init{Yes: true, Another: another, Neighbours: func(context.Context, string) []api.Neighbour {
			if looked++; looked == 1 {
				return nil
			}
			return home
		}}}
		cfg, out, err := n.init(t)
		outcome(t, fails, cfg, out, err)
		if looked != 2 {
			t.Errorf("it looked %d times", looked)
		}
	}
}

// field simulates the network between hosts that run init at the same time: it holds their
// announcements.
type field struct {
	mu   sync.Mutex
	runs map[string]services.Rival
}

// player is the announcement of one of these hosts.
type player struct {
	*field
	init string
}

func (p player) Rivals() (out []services.Rival) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for init, r := range p.runs {
		if init != p.init {
			out = append(out, r)
		}
	}
	return out
}

func (p player) Decided() {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := p.runs[p.init]
	r.Founds = true
	p.runs[p.init] = r
}

func (p player) End() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.runs[p.init].Founds { // else the announcement of its cluster replaces it
		delete(p.runs, p.init)
	}
}

// TestInitRace checks that of several hosts that run init at once exactly one creates a cluster.
// The others explain how to join it. --another overrides that.
func TestInitRace(t *testing.T) {
	for range 20 {
		net := &field{runs: map[string]services.Rival{}}
		var all, done sync.WaitGroup
		all.Add(3)
		fails := make([]error, 3)
		for i := range fails {
			n := newcomer{found: detect.Found{Kind: detect.Nothing}, flags: Init{Yes: true,
				begin: func(_ context.Context, _, node, init string) founding {
					net.mu.Lock()
					net.runs[init] = services.Rival{Name: node, Init: init}
					net.mu.Unlock()
					return player{net, init}
				},
				Neighbours: func(context.Context, string) []api.Neighbour { return nil }}}
			var once sync.Once
			look := n.flags.Neighbours
			n.flags.Neighbours = func(ctx context.Context, backend string) []api.Neighbour {
				once.Do(func() { all.Done(); all.Wait() }) // all hosts search at the same time
				return look(ctx, backend)
			}
			done.Go(func() { _, _, fails[i] = n.init(t) })
		}
		done.Wait()
		founded := 0
		for _, err := range fails {
			if err == nil {
				founded++
			} else if !strings.Contains(err.Error(), "nothing was founded: `relevo init` is running on n1, too") || !strings.Contains(err.Error(), "relevo join TOKEN") {
				t.Error(err)
			}
		}
		if founded != 1 || len(net.runs) != 1 {
			t.Errorf("%d founded a cluster, %d are announced still: %v", founded, len(net.runs), fails)
		}
	}
	f := Init{}
	for what, c := range map[string]struct {
		own     string
		rival   services.Rival
		another bool
		founds  bool
	}{
		"smaller":                 {"01", services.Rival{Name: "n2", Init: "02"}, false, true},
		"larger":                  {"03", services.Rival{Name: "n2", Init: "02"}, false, false},
		"smaller, but later":      {"01", services.Rival{Name: "n2", Init: "02", Founds: true}, false, false},
		"another, though it lost": {"03", services.Rival{Name: "n2", Init: "02", Founds: true}, true, true},
	} {
		f.Another = c.another
		net := &field{runs: map[string]services.Rival{c.rival.Init: c.rival, c.own: {Init: c.own}}}
		if err := f.decide(race{player{net, c.own}, c.own}); (err == nil) != c.founds || net.runs[c.own].Founds != c.founds {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// TestInitAfterDeletedKeys: a new cluster does not begin with the state of an earlier one.
func TestInitAfterDeletedKeys(t *testing.T) {
	dir := t.TempDir()
	p, err := (Paths{Config: filepath.Join(dir, "relevo.yaml"), PKI: filepath.Join(dir, "pki"), Gossip: filepath.Join(dir, "gossip.key"), Data: filepath.Join(dir, "lib")}).resolve()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(p.Data, cluster.QuorumDir), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := p.create(io.Discard, "home", "n1"); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(p.Data, "left", cluster.QuorumDir)); err != nil {
		t.Errorf("the earlier vote was not set aside: %v", err)
	}
}
