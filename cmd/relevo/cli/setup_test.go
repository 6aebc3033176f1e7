package cli

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/setup"
)

// box holds the files of one host.
type box struct {
	result *bytes.Buffer // gets what -o json prints
	t      *testing.T
	dir    string
	socket string // socket of an agent
}

func newBox(t *testing.T) box { return box{t: t, dir: t.TempDir()} }

func (b box) path(p string) string { return filepath.Join(b.dir, p) }

// relevo runs init, invite or join with all paths in the box, and without mDNS.
func (b box) relevo(stdin string, args ...string) (string, error) {
	b.t.Helper()
	f := setup.NewInit()
	f.Neighbours, f.Try = nil, nil
	var out bytes.Buffer
	a := &App{Socket: b.socket, Stdout: b.result, Stderr: &out, Env: func(string) string { return "" }}
	cmd := initCommand(a, f)
	switch args[0] {
	case "invite":
		cmd = newInviteCommand(a)
	case "join":
		cmd = newJoinCommand(a)
	}
	args = append(args[1:], "--config", b.path("etc/relevo.yaml"), "--pki-dir", b.path("etc/pki"), "--gossip-key-file", b.path("etc/gossip.key"))
	if cmd.Flags().Lookup("data-dir") != nil {
		args = append(args, "--data-dir", b.path("lib"))
	}
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	cmd.SetIn(strings.NewReader(stdin))
	cmd.SetArgs(args)
	cmd.SilenceUsage, cmd.SilenceErrors = true, true
	err := cmd.Execute()
	return out.String(), err
}

func (b box) must(stdin string, args ...string) string {
	b.t.Helper()
	out, err := b.relevo(stdin, args...)
	if err != nil {
		b.t.Fatalf("%v: %v", args, err)
	}
	return out
}

func (b box) mustFail(want, stdin string, args ...string) {
	b.t.Helper()
	if _, err := b.relevo(stdin, args...); err == nil || !strings.Contains(err.Error(), want) {
		b.t.Errorf("%v: %v; want %q", args, err, want)
	}
}

func (b box) has(p string) bool {
	_, err := os.Lstat(b.path(p))
	return err == nil
}

func TestInitInviteJoin(t *testing.T) {
	a, b := newBox(t), newBox(t)
	out := a.must("", "init", "--cluster", "home", "--node", "n1")
	for _, want := range []string{"home", "n1", "relevo token create", "new: please check it", a.path("etc/pki")} {
		if !strings.Contains(out, want) {
			t.Errorf("init says nothing of %q:\n%s", want, out)
		}
	}
	if !a.has("lib/bootstrap") {
		t.Error("no marker for the first host")
	}
	inv := a.must("", "invite", "n2")
	out = b.must(inv, "join", "-")
	if !strings.Contains(out, "n2 in the cluster home") || b.has("lib/bootstrap") {
		t.Errorf("joined, marker %v:\n%s", b.has("lib/bootstrap"), out)
	}
	// The configurations are valid, also with the proposed section `candidate:`.
	for name, x := range map[string]box{"n1": a, "n2": b} {
		c, err := config.Load(x.path("etc/relevo.yaml"))
		if err != nil {
			t.Fatal(err)
		}
		if c.Cluster != "home" || c.Node != name || c.DataDir != x.path("lib") || c.Peer.PKIDir != x.path("etc/pki") || c.Gossip.KeyFile != x.path("etc/gossip.key") || c.Candidate != nil {
			t.Errorf("%+v", c)
		}
		text, _ := os.ReadFile(x.path("etc/relevo.yaml"))
		head, tail, _ := strings.Cut(string(text), "#candidate:")
		c, err = config.Parse(strings.NewReader(head+"candidate:"+strings.ReplaceAll(tail, "\n#", "\n")), "proposed")
		if err != nil || c.Candidate == nil || c.Candidate.VIP == nil {
			t.Errorf("the proposed candidate section: %v", err)
		}
		if id, err := peer.Load(x.path("etc/pki")); err != nil || id.Node() != name {
			t.Errorf("%v", err)
		}
	}
	// With a file.
	file := a.path("n3.invitation")
	if out := a.must("", "invite", "n3", "-o", file); !strings.Contains(out, "relevo join n3.invitation\n") {
		t.Errorf("%s", out)
	}
	if st, err := os.Stat(file); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", st.Mode(), err)
	}
	a.mustFail("exists", "", "invite", "n3", "-o", file)
	c := newBox(t)
	if out := c.must("", "join", file); !strings.Contains(out, "Delete "+file) {
		t.Errorf("%s", out)
	}
}

// TestSetupForScripts: init and join print only their result, and the second run changes nothing.
func TestSetupForScripts(t *testing.T) {
	first, second := newBox(t), newBox(t)
	twice := func(b box, stdin string, args ...string) {
		t.Helper()
		for _, want := range []string{"true", "false"} {
			var out bytes.Buffer
			b.result = &out
			if b.must(stdin, append(args, "-o", "json")...); out.String() != "{\n  \"changed\": "+want+"\n}\n" {
				t.Errorf("%s prints %s, want changed: %s", args[0], &out, want)
			}
		}
	}
	twice(first, "", "init", "--cluster", "home", "--node", "n1")
	twice(second, first.must("", "invite", "n2"), "join", "-")
}

func TestTrustRefuses(t *testing.T) {
	a, b := newBox(t), newBox(t)
	a.mustFail("needs a name", "", "init")
	a.mustFail("a-z", "", "init", "--cluster", "My Home", "--node", "n1")
	a.mustFail("--node", "", "init", "--cluster", "home", "--node", "N 1")
	if a.has("etc/relevo.yaml") || a.has("lib/bootstrap") || a.has("etc/pki") {
		t.Error("a refused init left something")
	}
	a.must("", "init", "--cluster", "home", "--node", "n1")
	os.Remove(a.path("lib/bootstrap"))
	for _, again := range [][]string{{"init", "--cluster", "home", "--node", "n1"}, {"init", "--yes"}} {
		if out := a.must("", again...); !strings.Contains(out, "already n1 in the cluster home") {
			t.Errorf("%q prints %s", again, out)
		}
	}
	a.mustFail("it is n1 in home", "", "init", "--cluster", "home", "--node", "n2")
	a.mustFail("it is n1 in home", "", "init", "--cluster", "other")
	if a.has("lib/bootstrap") || !a.has("etc/relevo.yaml") {
		t.Error("a refused init left a marker, or took the configuration")
	}
	prepared := newBox(t)
	os.MkdirAll(prepared.path("etc"), 0o700)
	text, _ := os.ReadFile(a.path("etc/relevo.yaml"))
	os.WriteFile(prepared.path("etc/relevo.yaml"), text, 0o600)
	prepared.mustFail("calls this host n1", "", "init", "--cluster", "home", "--node", "n2")
	prepared.mustFail("`cluster: home`", "", "init", "--cluster", "other")
	b.mustFail("relevo init", "", "invite", "n2")
	b.mustFail("no invitation", "hello", "join", "-")
	b.mustFail("the input is empty", "", "join", "-")
	b.mustFail("is neither a file nor", "", "join", b.path("nothing"))
	b.mustFail("too long", strings.Repeat("a", 1<<20), "join", "-")

	// The marker of an interrupted init is removed, or this host would start a vote of its own.
	os.MkdirAll(b.path("lib"), 0o700)
	os.WriteFile(b.path("lib/bootstrap"), nil, 0o600)
	b.must(a.must("", "invite", "n2"), "join", "-")
	if b.has("lib/bootstrap") {
		t.Error("the marker survived")
	}
	other := newBox(t)
	other.must("", "init", "--cluster", "home", "--node", "m1")
	b.mustFail("already belongs", other.must("", "invite", "n2"), "join", "-")
	b.mustFail("write `node: n3`", a.must("", "invite", "n3"), "join", "-")
	// The first host of a cluster keeps its marker when it accepts an invitation for itself.
	other.must(other.must("", "invite", "m1"), "join", "-")
	if !other.has("lib/bootstrap") {
		t.Error("the founder lost its marker")
	}
	// A configuration with mistakes is not overwritten.
	c := newBox(t)
	os.MkdirAll(c.path("etc"), 0o755)
	os.WriteFile(c.path("etc/relevo.yaml"), []byte("clutser: home\n"), 0o644)
	c.mustFail("relevo.yaml:1:1", "", "init", "--cluster", "home", "--node", "n1")
	os.WriteFile(c.path("etc/relevo.yaml"), []byte("cluster: home\nnode: n1\n"), 0o644)
	c.mustFail("where the agent would not look", "", "init")
}

// asked is an agent that records the last order.
type asked struct {
	fake
	order api.Order
}

func (f *asked) Do(_ context.Context, o api.Order) (api.Done, error) {
	f.order = o
	return api.Done{}, f.err
}

// TestInviteTakenName checks that a member's name can be invited only with --replace, and that the
// members learn of the new key before there is an invitation.
func TestInviteTakenName(t *testing.T) {
	a := newBox(t)
	a.must("", "init", "--cluster", "home", "--node", "n1")
	roll := `{"roll":{"version":3,"members":[{"node":"n2","key":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=","at":"2026-01-01T00:00:00Z"}],"removed":[{"node":"n3","at":"2026-01-01T00:00:00Z"}]}}`
	if err := os.WriteFile(a.path("lib/trust.json"), []byte(roll), 0o600); err != nil {
		t.Fatal(err)
	}
	a.mustFail("relevo token create --replace n2", "", "invite", "n2")
	a.mustFail("n3 was removed", "", "invite", "n3")
	a.must("", "invite", "n4")
	if out, err := a.relevo("", "invite", "--replace", "n2"); err == nil || strings.Contains(out, "BEGIN") {
		t.Errorf("an invitation that the members do not know of: %v", err)
	}
	src := &asked{}
	a.socket = serve(t, src)
	inv := a.must("", "invite", "--replace", "n2")
	invited, err := peer.ReadInvitation([]byte(inv))
	if err != nil || src.order.Verb != api.VerbReplace || src.order.To != "n2" || !bytes.Equal(src.order.Key, invited.Key) {
		t.Errorf("%+v, %v", src.order, err)
	}
	src.err = errors.New("n2 is alive")
	if out, err := a.relevo("", "invite", "--replace", "n2"); err == nil || strings.Contains(out, "BEGIN") {
		t.Errorf("an invitation that was refused: %v", err)
	}
}
