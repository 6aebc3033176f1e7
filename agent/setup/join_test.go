package setup

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/util/durable"
)

// member runs the peer port of the host in a box. It accepts every host that has the token.
func (b box) member(t *testing.T, tok *peer.Token) string {
	t.Helper()
	return b.lets(t, tok, false)
}

// lets is member with a choice: the hosts can join as guests, and are told what the master runs.
func (b box) lets(t *testing.T, tok *peer.Token, guest bool, tells ...*peer.Candidacy) string {
	t.Helper()
	cfg, err := config.Load(b.path("etc/relevo.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	id, err := peer.Load(b.path("etc/pki"))
	if err != nil {
		t.Fatal(err)
	}
	*tok = peer.NewToken(id)
	ca, err := peer.LoadAuthority(b.path("etc/pki"))
	if err != nil {
		t.Fatal(err)
	}
	p, err := peer.Listen(peer.PortConfig{Identity: id, Address: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler),
		Resolve: func(string) (string, error) { return "", context.Canceled },
		Join: func(_ context.Context, r *peer.JoinRequest) peer.JoinReply {
			if r.Token != tok.ID() || !r.Proves(tok.Public()) {
				return peer.JoinReply{Code: peer.JoinBadProof, Error: "no"}
			}
			cert, err := ca.For(map[bool]peer.Rank{true: peer.Guest, false: peer.Server}[guest]).Certify(r.Node, r.Key())
			if err != nil {
				return peer.JoinReply{Code: peer.JoinNotNow, Error: err.Error()}
			}
			reply := peer.JoinReply{Cert: cert.Raw, Gossip: make([]byte, 32), Peers: []string{"192.0.2.1:7946"}, LeaseTTL: cfg.LeaseTTL}
			for _, c := range tells {
				reply.Candidacy = c
			}
			return reply
		}})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	ctx, cancel := context.WithCancel(context.Background())
	go func() { done <- p.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
	return p.Addr().String()
}

func TestJoinByToken(t *testing.T) {
	a, b := newBox(t), newBox(t)
	a.must("", "init", "--cluster", "home", "--node", "n1")
	var tok peer.Token
	at := a.member(t, &tok)
	sloppy := strings.ToLower(strings.ReplaceAll(tok.String(), "-", " "))
	out := b.must("", append([]string{"join", "--no-start", "--node", "n2", "--address", at}, strings.Fields(sloppy)...)...)
	if !strings.Contains(out, "n2 in the cluster home") || !strings.Contains(out, "systemctl enable --now relevo") {
		t.Errorf("%s", out)
	}
	c, err := config.Load(b.path("etc/relevo.yaml"))
	if err != nil || c.Node != "n2" || c.Cluster != "home" || strings.Join(c.Join, " ") != "192.0.2.1:7946" {
		t.Errorf("%+v, %v", c, err)
	}
	if id, err := peer.Load(b.path("etc/pki")); err != nil || id.Node() != "n2" {
		t.Errorf("%v", err)
	}
	if b.has("etc/pki/ca.key") || b.has("etc/pki/join.key") || b.has("lib/bootstrap") {
		t.Error("something is left that does not belong there")
	}
	// From a file, with the whole line that a member printed, as on a card.
	f1 := newBox(t)
	file := f1.path("token.txt")
	if err := os.WriteFile(file, []byte("Run this:\r\n\r\n  sudo relevo join --node n5 "+tok.String()+"\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if out := f1.must("", "join", "--no-start", "--address", at, file); !strings.Contains(out, "n5 in the cluster home") {
		t.Errorf("%s", out)
	}
	// From the standard input, as firstboot does it.
	d := newBox(t)
	d.must(tok.String()+"\n", "join", "--no-start", "--node", "n3", "--address", at, "-")

	// As a guest.
	g := newBox(t)
	var guests peer.Token
	out = g.must("", "join", "--no-start", "--node", "g1", "--address", a.lets(t, &guests, true), guests.String())
	c, err = config.Load(g.path("etc/relevo.yaml"))
	if err != nil || c.Voter || c.Candidate != nil || !strings.Contains(out, "It is a guest") {
		t.Errorf("%+v, %v\n%s", c, err, out)
	}

	e := newBox(t)
	bad := []byte(tok.String())
	bad[3] = map[bool]byte{true: '0', false: '1'}[bad[3] == '1']
	e.mustFail("character 4 of group 1", "", "join", "--node", "n4", "--address", at, string(bad))
	e.mustFail("has 47 characters", "", "join", "--node", "n4", "--address", at, strings.ReplaceAll(tok.String(), "-", "")[1:])
	e.mustFail("--address", "", "join", "--node", "n4", "--wait", "10ms", tok.String()) // no member announces itself
	var foreign peer.Token
	f := newBox(t)
	f.must("", "init", "--cluster", "home", "--node", "m1")
	other := f.member(t, &foreign)
	e.mustFail("pretends to be yours", "", "join", "--node", "n4", "--address", other, tok.String())
	e.mustFail("--node", "", "join", "--node", "N 4", "--address", at, tok.String())
	e.mustFail("127.0.0.1:1", "", "join", "--node", "n4", "--address", "127.0.0.1:1", tok.String())
	if e.has("etc/relevo.yaml") || e.has("etc/pki/ca.crt") || e.has("etc/gossip.key") {
		t.Error("a refused join left something")
	}
	b.mustFail("already belongs", "", "join", "--address", other, foreign.String())
	a.mustFail("already belongs", "", "join", "--address", other, foreign.String())
}

// TestJoinAsksListedHosts: mDNS finds nobody here. The ports under `join:` are gossip's.
func TestJoinAsksListedHosts(t *testing.T) {
	first := newBox(t)
	first.must("", "init", "--cluster", "home", "--node", "n1")
	var token, foreign peer.Token
	_, port, _ := net.SplitHostPort(first.member(t, &token))
	other := newBox(t)
	other.must("", "init", "--cluster", "home", "--node", "m1")
	other.member(t, &foreign)

	b := newBox(t)
	b.configure("n2", "join: ['127.0.0.1:7945']\n")
	if err := durable.Edit(b.path("etc/relevo.yaml"), func(text []byte) ([]byte, error) {
		return bytes.Replace(text, []byte("peer: {"), []byte("peer: {port: "+port+", "), 1), nil
	}); err != nil {
		t.Fatal(err)
	}
	// A list that leads to another cluster does not end the search.
	_, err := b.relevo("", "join", "--no-start", "--wait", "10ms", foreign.String())
	if !errors.Is(err, peer.ErrNobody) || !strings.Contains(err.Error(), "mDNS found no") || !strings.Contains(err.Error(), "127.0.0.1:"+port) {
		t.Errorf("with another cluster's token: %v", err)
	}
	if out := b.must("", "join", "--no-start", "--wait", "10ms", token.String()); !strings.Contains(out, "now n2 in the cluster home") {
		t.Error(out)
	}
}

// TestJoinInterrupted: the question about k3s needs the master's settings, so it comes after the members have accepted
// the token.
func TestJoinInterrupted(t *testing.T) {
	a, b := newBox(t), newBox(t)
	a.must("", "init", "--cluster", "home", "--node", "n1")
	var tok peer.Token
	j := NewJoin()
	j.Address = []string{a.member(t, &tok)}
	j.Node = "n2"
	j.NoStart = true
	j.Dialogue = Dialogue{In: bufio.NewReader(strings.NewReader("")), Out: io.Discard}
	root, found := k3sBoard(t, "tls-san: [192.168.1.250]\n")
	j.k3s.root = root
	j.look = func(context.Context) detect.Found { return found }
	paths := Paths{Config: b.path("etc/relevo.yaml"), PKI: b.path("etc/pki"), Gossip: b.path("etc/gossip.key"), Data: b.path("lib")}
	const section = "candidate: {control_plane: {kind: k3s}, vip: {address: 192.168.1.250/24, port: 6443}}"
	if err := errors.Join(os.MkdirAll(b.path("etc/relevo.d"), 0o700), os.WriteFile(b.path("etc/relevo.d/a.yaml"), []byte(section), 0o600)); err != nil {
		t.Fatal(err)
	}
	_, err := j.Run(t.Context(), paths, []string{tok.String()}, nil)
	if !errors.Is(err, ErrNoAnswer) || !strings.Contains(err.Error(), "reserved the name n2") || b.has("etc/relevo.yaml") || !b.has("etc/pki/join.key") {
		t.Error(err)
	}
}
