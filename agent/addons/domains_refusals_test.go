package addons_test

import (
	"crypto/ed25519"
	"crypto/tls"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/test/testcluster"
)

// mockDomain speaks for a domain as the test tells it to.
type mockDomain struct {
	w          *testcluster.World
	ca         *peer.Authority
	invitation peering.Invitation
	conn       *tls.Conn
}

func newMockDomain(w *testcluster.World, pki string, accept api.Order) *mockDomain {
	ca, err := peer.LoadAuthority(pki)
	i, lineErr := peering.ParseInvitation(accept.Domain.Line)
	if err != nil || lineErr != nil {
		w.T.Fatal(err, lineErr)
	}
	return &mockDomain{w: w, ca: ca, invitation: i}
}

// dial connects to the domain that invited, with a certificate of the peering.
func (d *mockDomain) dial(proto string) {
	if d.conn != nil {
		d.conn.Close()
	}
	id := peering.ID(d.invitation.Secret)
	pub, key, _ := ed25519.GenerateKey(nil)
	cert, err := d.ca.CertifyPeering(id, pub)
	plain, dialErr := d.w.Net.Dialer("10.0.5.1")(d.w.T.Context(), "tcp", d.invitation.Addrs[0])
	if err != nil || dialErr != nil {
		d.w.T.Fatal(err, dialErr)
	}
	d.conn = tls.Client(plain, &tls.Config{InsecureSkipVerify: true, ServerName: id, NextProtos: []string{proto}, Certificates: []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: key}}})
}

// call begins a connection, and returns the first answer.
func (d *mockDomain) call(a *peering.Acceptance) peering.Message {
	d.dial(peer.ProtoDomain)
	return d.send(peering.Message{Accept: a})
}

func (d *mockDomain) send(m peering.Message) peering.Message {
	m.Write(d.conn) // the answer tells what became of it
	answer, err := peering.ReadMessage(d.conn, peering.MaxMessage)
	if err != nil {
		answer.Error = err.Error()
	}
	return answer
}

// list returns a first list for this connection.
func (d *mockDomain) list(services string, end time.Duration) peering.Message {
	state := d.conn.ConnectionState()
	connection, _ := state.ExportKeyingMaterial("EXPORTER-relevo-domain", nil, 32)
	s := peering.List{Peering: peering.ID(d.invitation.Secret), Connection: connection, Sequence: 1, End: end, Services: peering.Digest([]byte(services))}.Sign(d.ca)
	s.Services = []byte(services)
	return peering.Message{Signed: s}
}

// TestDomainsRefusals: what a faulty domain sends does not count, and both sides are told why.
func TestDomainsRefusals(t *testing.T) {
	alone(t, func(t *testing.T, w *testcluster.World, home *testcluster.Host) {
		offerFiles(home, markedPage("Photos"))
		school := newDomain(w, "school", 1, "vs1")[0]
		school.Crash()
		time.Sleep(10 * time.Second)
		accept := inviteDomain(home, "")
		d := newMockDomain(w, school.Config.Peer.PKIDir, accept)
		for _, a := range []*peering.Acceptance{nil, {Secret: []byte("wrong"), Domain: "school", CA: d.ca.PublicKey()}} {
			if m := d.call(a); m.List != nil {
				t.Fatalf("without the secret it gets %s", m.List)
			}
		}
		if m := d.call(&peering.Acceptance{Secret: d.invitation.Secret, Domain: "school", CA: d.ca.PublicKey()}); m.List == nil || m.Services != nil {
			t.Fatalf("before its first list it gets %+v", m)
		}
		first := d.list("[]", peering.Life)
		if got := string(d.send(first).Services); got != `[{"name":"Photos","type":"_http._tcp","addrs":["10.0.0.1"],"port":80}]` {
			t.Errorf("another domain learns %s", got)
		}
		time.Sleep(time.Second) // later lists end later
		refused := func(m peering.Message, reason peering.Reason) {
			t.Helper()
			count := func() float64 { return sample(home, "relevo_domain_lists_refused_total", "school", string(reason)) }
			before, text := count(), "refused as "+string(reason)
			if answer := d.send(m); !strings.Contains(answer.Error, text) || count() != before+1 || foreignServices(home) != "" {
				t.Fatalf("%s: the answer is %q, the count %v, the list %q", reason, answer.Error, count(), foreignServices(home))
			}
			saysOfDomains(home, text)
			d.call(nil)
		}
		const one = `[{"name":"x","type":"_http._tcp","addrs":["10.0.1.1"]}]`
		refused(first, peering.Replayed) // on its own connection
		refused(first, peering.Replayed) // on the next
		refused(d.list(one, 0), peering.Old)
		refused(d.list(one+strings.Repeat(" ", peering.MaxSize), peering.Life), peering.Oversized)
		refused(d.list("{}", peering.Life), peering.Malformed)
		m := d.list(one, peering.Life)
		m.Signature[0]++
		refused(m, peering.Forged)
		m = d.list("[]", peering.Life)
		m.Services = []byte(one)
		refused(m, peering.Forged)

		d.send(d.list(one, 1000*time.Hour))
		listForeign(w, 0, "x.school", home)
		listForeign(w, peering.Life, "", home)

		// A domain that ignores the end of its peering gets nothing.
		home.MustOrder(api.Order{Verb: api.VerbDomainRevoke, To: "school"})
		if m := d.call(nil); !strings.Contains(string(m.List), `"revoked":true`) || d.send(d.list(one, peering.Life)).Services != nil {
			t.Errorf("a revoked domain gets %s, or services", m.List)
		}

		// A certificate of a peering is none of a member or an access, even if the own CA has issued it.
		own := newMockDomain(w, home.Config.Peer.PKIDir, accept)
		for _, proto := range []string{peer.ProtoHTTP, peer.ProtoClient, peer.ProtoRaft} {
			own.dial(proto)
			fmt.Fprintf(own.conn, "POST %s HTTP/1.0\r\n\r\n", cluster.PathSummary)
			if answer, err := io.ReadAll(own.conn); err == nil || len(answer) > 0 {
				t.Errorf("%s answers %q, %v", proto, answer, err)
			}
		}

		// A host at the address that has not the CA of the invitation is not told the secret.
		school.Boot()
		i, _ := peering.ParseInvitation(inviteDomain(home, "").Domain.Line)
		i.CA, _, _ = ed25519.GenerateKey(nil)
		school.RefusesOrder(api.Order{Verb: api.VerbDomainAccept, Domain: &api.DomainSpec{Line: i.Line()}}, "not by the CA of that domain")
		saysOfDomains(home, api.PeeringInvited)
	})
}
