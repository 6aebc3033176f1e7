package agent

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/membership/trust"
)

// waitsFor waits until a change of the CA waits for these hosts alone.
func (w *world) waitsFor(names ...string) {
	w.t.Helper()
	w.until(3*time.Minute, "the change of the CA waits for them alone", func() bool {
		t := w.hosts[0].state().Trust
		return t.CA.Stage == 2 && slices.Equal(t.Waiting(), names)
	})
}

// TestWholeCATwice: a member has its certificate by the second CA, and is switched off before it hears that
// the first CA is dropped. When it is back, the third CA issues.
func TestWholeCATwice(t *testing.T) {
	founded(t, "n1 n2 v3 m4 m5", func(t *testing.T, w *world) {
		n1, m4, m5 := w.host("n1"), w.host("m4"), w.host("m5")
		w.enrolled(5)
		w.keyed(3)
		first := n1.identity().IssuingCA()
		m4.crash()
		w.missed(m4.name)
		w.rotateCA(api.Order{})
		w.waitsFor("m4")
		second := n1.identity().IssuingCA()
		m5.crash() // it still trusts the first one
		if cas, _, by := m5.authorities(); len(cas) != 2 || by != second {
			t.Fatalf("m5 trusts %v and has a certificate by %s: this proves nothing", cas, by)
		}
		w.missed(m5.name)
		m4.boot()
		w.oneCA(first, n1, w.host("n2"), w.host("v3"), m4)
		w.rotateCA(api.Order{})
		w.waitsFor("m5")
		m5.boot()
		w.oneCA(second, w.hosts...)
		if by := n1.identity().IssuedBy(); by == first {
			t.Error("the first CA issues")
		}
		w.undisturbed()
	})
}

// TestWholeCAFailover: the master is lost during a change of the CA. A standby takes over, and the change
// goes on.
func TestWholeCAFailover(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		n1, n2, m4 := w.host("n1"), w.host("n2"), w.host("m4")
		w.enrolled(4)
		w.keyed(3)
		former := n1.identity().IssuingCA()
		m4.crash()
		w.missed(m4.name)
		w.steady("n1", 1)
		w.rotateCA(api.Order{})
		w.waitsFor("m4")
		n1.crash()
		w.follows("n1", 2)
		m4.boot()
		w.until(3*time.Minute, "the change ends without the old master, which had a new certificate", func() bool {
			ca := n2.state().Trust.CA
			return ca.Stage == 0 && len(ca.Certs) == 1
		})
		n1.boot()
		w.oneCA(former, w.hosts...)
		w.ready("n2", 2)
	})
}

// TestWholeFormerCAKept is the negative control of the tests of the CA: if the former CA stays trusted by
// mistake, a stolen key opens the port.
func TestWholeFormerCAKept(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		w.enrolled(3)
		w.keyed(3)
		loot := w.host("n2").copySecrets()
		former := n1.identity().IssuingCA()
		w.rotateCA(api.Order{})
		w.oneCA(former, w.hosts...)
		if err := w.impostor(loot, "new", "10.0.0.60").tryPort(n1); err == nil {
			t.Fatal("the former CA is trusted")
		}
		text, err := os.ReadFile(filepath.Join(loot, "pki", "ca.crt"))
		if err != nil {
			t.Fatal(err)
		}
		b, _ := pem.Decode(text)
		old, err := x509.ParseCertificate(b.Bytes)
		if err != nil {
			t.Fatal(err)
		}
		rules, err := n1.roster().Rules()
		if err != nil {
			t.Fatal(err)
		}
		rules.CAs = append(rules.CAs, old)
		n1.identity().SetRules(rules)
		if err := w.impostor(loot, "new", "10.0.0.61").tryPort(n1); err != nil {
			t.Errorf("refused with a certificate by a trusted CA: %v", err)
		}
	})
}

// TestWholeCACancel: a change of the CA can be cancelled until the new CA issues, even if one member does not
// answer the arbiter and another, which trusts the new CA already, is off. No connection is closed, and the
// CA can be changed again.
func TestWholeCACancel(t *testing.T) {
	founded(t, "n1 n2 v3 m4 m5", func(t *testing.T, w *world) {
		n1, m4, m5 := w.host("n1"), w.host("m4"), w.host("m5")
		w.steady("n1", 1)
		w.enrolled(5)
		w.keyed(3)
		former := n1.identity().IssuingCA()
		cancel := func() (api.Done, error) { return n1.order(api.Order{Verb: api.VerbRotateCancel, To: "ca"}) }
		if _, err := cancel(); err == nil || !strings.Contains(err.Error(), "not being changed") {
			t.Errorf("cancelled before anything has begun: %v", err)
		}
		if _, err := n1.order(api.Order{Verb: api.VerbRotateCancel, To: "tokens"}); err == nil || !strings.Contains(err.Error(), "only ca") {
			t.Errorf("tokens: %v", err)
		}
		op := accessClient(t, w, "n1", api.AccessRequest{Name: "laptop", Role: api.Operator, Seconds: 36000}, "n1")
		tok := w.token("n1", api.TokenSpec{})
		conn, err := w.host("n2").port().RaftLayer().Dial("n1", time.Second)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()

		arbiter := w.host(n1.arbiter())
		w.net.Cut(arbiter.ip, m4.ip) // the others reach m4, and the arbiter does not
		w.rotateCA(api.Order{})
		w.until(30*time.Second, "m5 trusts the new CA, too", func() bool { return len(m5.identity().Believes()) == 2 })
		m5.crash()
		if s := n1.state().Trust.CA.Stage; s != 1 {
			t.Fatalf("the change is at stage %d: this proves nothing", s)
		}
		d, err := cancel()
		if err != nil || !strings.Contains(d.Text, "stays as it is") {
			t.Fatalf("%+v, %v", d, err)
		}
		unchanged := func(hosts ...*testHost) func() bool {
			return func() bool {
				for _, h := range hosts {
					cas, keys, by := h.authorities()
					if len(cas) != 1 || cas[0] != former || by != former || len(keys) > 1 || len(keys) == 1 && keys[0] != former || len(h.identity().Believes()) != 1 {
						return false
					}
				}
				return true
			}
		}
		w.until(10*time.Second, "nothing of the new CA is left", unchanged(n1, w.host("n2"), w.host("v3")))
		conn.SetReadDeadline(time.Now().Add(time.Second))
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("a connection was closed: %v", err)
		}
		if r, err := n1.ask().Rotation(t.Context()); err != nil || r.CA.Stage != 0 || r.CA.CA != former {
			t.Errorf("%+v, %v", r, err)
		}
		if _, err := op.Status(t.Context()); err != nil {
			t.Errorf("the access: %v", err)
		}
		w.net.Heal(arbiter.ip, m4.ip)
		m5.boot()
		w.until(2*time.Minute, "those that were away are as before", unchanged(m4, m5))
		w.until(2*time.Minute, "they are there", func() bool {
			return !slices.ContainsFunc([]*testHost{m4, m5}, func(h *testHost) bool {
				return !n1.hears(h.name) || h.reaches(n1) != nil || n1.reaches(h) != nil
			})
		})
		list, err := n1.ask().Tokens(t.Context())
		if err != nil || !slices.ContainsFunc(list.Tokens, func(k api.Token) bool { return k.ID == tok.ID() && k.State == "revoked" }) {
			t.Errorf("the token: %+v, %v", list, err)
		}

		m5.crash()
		w.missed("m5")
		w.rotateCA(api.Order{})
		w.waitsFor("m5")
		if _, err := cancel(); err == nil || !strings.Contains(err.Error(), "too late") || !strings.Contains(err.Error(), "relevo rotate ca") {
			t.Errorf("after the second step: %v", err)
		}
		m5.boot()
		w.oneCA(former, w.hosts...)
		w.undisturbed()
	})
}

// TestWholeCAArbiter: the arbiter is lost at each step of the change, with the keys that it alone had. The
// next arbiter goes on by itself.
func TestWholeCAArbiter(t *testing.T) {
	for _, step := range []string{"begun", "issuing", "one renewed"} {
		if testing.Short() && step != "begun" {
			continue
		}
		t.Run(step, func(t *testing.T) {
			founded(t, "n1 n2 v3 v4 v5 m6", func(t *testing.T, w *world) {
				n1, away := w.host("n1"), w.host("m6") // the change has to wait for it
				w.steady("n1", 1)
				w.enrolled(6)
				w.keyed(5)
				former := n1.identity().IssuingCA()
				away.crash()
				w.missed(away.name)
				w.steady("n1", 1)
				arbiter := w.host(n1.arbiter())
				w.tell("the arbiter is %s, away is %s", arbiter.name, away.name)
				lost := make(chan struct{})
				go func() { // at the moment of the step
					defer close(lost)
					for a := arbiter.agent; ; {
						changed := a.cluster.Changed()
						ca := a.cluster.Quorum.State().Trust.CA
						if step == "begun" && ca.Stage == 1 || step == "issuing" && ca.Stage == 2 || step == "one renewed" && len(ca.Renewed) > 0 {
							arbiter.unplug()
							return
						}
						<-changed
					}
				}()
				w.until(time.Minute, "it begins", func() bool {
					_, err := n1.order(api.Order{Verb: api.VerbRotate, To: "ca"})
					select {
					case <-lost: // perhaps before it could answer
						return true
					default:
						return err == nil
					}
				})
				<-lost
				left := arbiter.state().Trust.CA
				w.tell("the arbiter is lost at stage %d, renewed: %v", left.Stage, left.Renewed)
				arbiter.crash()
				key, err := trust.Fingerprint(left.Certs[min(1, len(left.Certs)-1)])
				if err != nil {
					t.Fatal(err)
				}
				spread := slices.ContainsFunc(w.hosts, func(h *testHost) bool { return h.agent != nil && slices.Contains(h.agent.trust.CAKeys(), key) })
				w.until(3*time.Minute, "the next arbiter goes on", func() bool {
					t := n1.state().Trust
					return t.CA.Stage == 2 && len(t.CA.Renewed) >= 4
				})
				if now := n1.state().Trust.CA.Certs; step == "begun" && !spread && slices.Equal(now[0], left.Certs[1]) {
					t.Error("a CA issues whose key was lost with the host that made it")
				}
				arbiter.boot()
				away.boot()
				w.oneCA(former, w.hosts...)
				// The master may change meanwhile: an election may take longer than a lease.
				w.until(2*time.Minute, "there is a master", func() bool { return w.master() != "" })
			})
		})
	}
}
