package peer

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"net/http"
	"testing"
	"time"
)

// guest makes a member with a guest's certificate.
func guest(t *testing.T, h host, node string) *Identity {
	t.Helper()
	ca, err := LoadAuthority(h.dir)
	if err != nil {
		t.Fatal(err)
	}
	_, key, _ := ed25519.GenerateKey(rand.Reader)
	cert, err := ca.For(Guest).Certify(node, key.Public().(ed25519.PublicKey))
	if err != nil {
		t.Fatal(err)
	}
	id, err := newIdentity([]*x509.Certificate{ca.cert}, cert, key)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// TestGuestCertificate: a guest by certificate stays one when the certificate is renewed; a guest
// by the rules is one with any certificate.
func TestGuestCertificate(t *testing.T) {
	h, n1 := found(t, "n1")
	g1 := guest(t, h, "g1")
	ca, err := LoadAuthority(h.dir)
	if err != nil {
		t.Fatal(err)
	}
	if !g1.Guest() || n1.Guest() {
		t.Error("g1 is a guest, and n1 is none")
	}
	next, err := x509.ParseCertificate(g1.Recertify(ca))
	if err != nil || RankOf(next) != Guest {
		t.Errorf("a guest's next certificate: %v", err)
	}
	to := newHost(t)
	n2, err := Accept(h.invite(t, "n2"), to.dir, to.gossip)
	if err != nil {
		t.Fatal(err)
	}
	if n1.rank("n2", n2.leaf()) != Server {
		t.Error("n2 is no guest")
	}
	// A board that voted before gives up the CA's key.
	keys, err := ExportAuthorities(h.dir)
	if err == nil {
		err = KeepAuthority(to.dir, keys...)
	}
	if err != nil {
		t.Fatal(err)
	}
	reply := JoinReply{Cert: g1.leaf().Raw, Gossip: make([]byte, gossipKeySize)}
	in, err := reply.joined("g1", ca.cert, g1.key)
	if err != nil || in.Rank() != Guest || !HasAuthority(to.dir) {
		t.Fatalf("let in as a guest: %v", err)
	}
	if id, err := in.Install(to.dir, to.gossip); err != nil || !id.Guest() || HasAuthority(to.dir) {
		t.Errorf("a guest keeps the CA's key: %v, %v", HasAuthority(to.dir), err)
	}
	n1.SetRules(Rules{Keys: map[string][]byte{"n2": n2.KeySum()}, Ranks: map[string]Rank{"n2": Guest}})
	if n1.rank("n2", n2.leaf()) != Guest {
		t.Error("n2 was made a guest, and shows a certificate of before")
	}
}

// TestGuestCalls: a guest's call is carried out only if it is allowed to guests, and raft never
// talks with a guest, whichever side begins.
func TestGuestCalls(t *testing.T) {
	h, n1 := found(t, "n1")
	lab, served := newLab(), make(chan string, 9)
	serve := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { served <- NodeOf(r) + r.URL.Path })
	g, stop := lab.port(t, guest(t, h, "g1"), "g1", nil)
	defer stop()

	n2, err := Accept(h.invite(t, "n2"), newHost(t).dir, newHost(t).gossip)
	if err != nil {
		t.Fatal(err)
	}
	strict, stop := lab.port(t, n2, "n2", serve) // without PortConfig.Authorize
	defer stop()
	if err := g.PostJSON(t.Context(), "n2", "/see", 1, nil); err == nil || !strict.Guest("g1") || strict.Guest("n1") {
		t.Errorf("a call of a guest: %v; it is known as one: %v", err, strict.Guest("g1"))
	}

	server, stop := lab.port(t, n1, "n1", serve, func(c *PortConfig) {
		c.Authorize = func(c Call) error {
			if c.Request.URL.Path == "/see" {
				return nil
			}
			return errors.New("not for " + c.Node)
		}
	})
	defer stop()
	if err := g.PostJSON(t.Context(), "n1", "/see", 1, nil); err != nil {
		t.Error(err)
	}
	wants(t, g.PostJSON(t.Context(), "n1", "/do", 1, nil), "n1 says: not for g1")
	if got := <-served; got != "g1/see" || len(served) > 0 {
		t.Errorf("%s was served, and %d more", got, len(served))
	}

	if !server.Guest("g1") {
		t.Error("g1 showed the certificate of a guest")
	}
	n1.SetRules(Rules{Ranks: map[string]Rank{"g1": Member}}) // as another board, and no guest
	if server.Guest("g1") {
		t.Error("who joined anew is taken for the guest that it was")
	}
	n1.SetRules(Rules{})

	_, err = server.RaftLayer().Dial("g1", time.Second)
	wants(t, err, "g1 is a guest")
	taken := make(chan struct{})
	go func() {
		if c, err := server.RaftLayer().Accept(); err == nil {
			close(taken)
			c.Close()
		}
	}()
	if c, err := g.RaftLayer().Dial("n1", time.Second); err == nil { // the refusal shows when it reads
		c.Read(make([]byte, 1))
		c.Close()
	}
	select {
	case <-taken:
		t.Error("raft takes the connection of a guest")
	default:
	}
}

// TestGuestAnswersNoAccess: the client of an access does not accept a guest that answers at the
// former address of a member.
func TestGuestAnswersNoAccess(t *testing.T) {
	lab := newLab()
	h, _ := found(t, "n1")
	_, stop := lab.port(t, guest(t, h, "g1"), "n1", nil)
	defer stop()
	c, err := ParseContext(contextOf(t, h.dir, "laptop", time.Now().Add(time.Hour)))
	if err != nil {
		t.Fatal(err)
	}
	c.Via = lab.dialer("laptop")
	conn, err := c.Dial(t.Context())
	if err == nil {
		conn.Close()
	}
	wants(t, err, "guest of the cluster")
}
