package integration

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
	"relevo.dev/relevo/test/testcluster"
)

// waitsFor waits until a change of the CA waits for these hosts alone.
func waitsFor(w *testcluster.World, names ...string) {
	w.T.Helper()
	w.Until(3*time.Minute, "the change of the CA waits for them alone", func() bool {
		t := w.Hosts[0].State().Trust
		return t.CA.Stage == 2 && slices.Equal(t.AwaitingNewCert(), names)
	})
}

// TestCATwice: a member has its certificate by the second CA, and is switched off before it hears that
// the first CA is dropped. When it is back, the third CA issues.
func TestCATwice(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4 m5", func(t *testing.T, w *testcluster.World) {
		n1, m4, m5 := w.Host("n1"), w.Host("m4"), w.Host("m5")
		w.Enrolled(5)
		w.Keyed()
		first := n1.Identity().IssuingCA()
		m4.Crash()
		w.Missed(m4.Name)
		w.RotateCA(api.Order{})
		waitsFor(w, "m4")
		second := n1.Identity().IssuingCA()
		m5.Crash() // it still trusts the first one
		if cas, _, by := m5.Authorities(); len(cas) != 2 || by != second {
			t.Fatalf("m5 trusts %v and has a certificate by %s: this proves nothing", cas, by)
		}
		w.Missed(m5.Name)
		m4.Boot()
		w.OneCA(first, n1, w.Host("n2"), w.Host("v3"), m4)
		w.RotateCA(api.Order{})
		waitsFor(w, "m5")
		m5.Boot()
		w.OneCA(second, w.Hosts...)
		if by := n1.Identity().IssuedBy(); by == first {
			t.Error("the first CA issues")
		}
		w.Undisturbed()
	})
}

// TestCAFailover: the master is lost during a change of the CA. A standby takes over, and the change
// goes on.
func TestCAFailover(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		n1, n2, m4 := w.Host("n1"), w.Host("n2"), w.Host("m4")
		w.Enrolled(4)
		w.Keyed()
		former := n1.Identity().IssuingCA()
		m4.Crash()
		w.Missed(m4.Name)
		w.Steady("n1", 1)
		w.RotateCA(api.Order{})
		waitsFor(w, "m4")
		n1.Crash()
		w.Follows("n1", 2)
		m4.Boot()
		w.Until(3*time.Minute, "the change ends without the old master, which had a new certificate", func() bool {
			ca := n2.State().Trust.CA
			return ca.Stage == 0 && len(ca.Certs) == 1
		})
		n1.Boot()
		w.OneCA(former, w.Hosts...)
		w.Ready("n2", 2)
	})
}

// TestFormerCAKept is the negative control of the tests of the CA: if the former CA stays trusted by
// mistake, a stolen key opens the port.
func TestFormerCAKept(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		w.Enrolled(3)
		w.Keyed()
		loot := w.Host("n2").CopySecrets()
		former := n1.Identity().IssuingCA()
		w.RotateCA(api.Order{})
		w.OneCA(former, w.Hosts...)
		if err := w.Impostor(loot, "new", "10.0.0.60").TryPort(n1); err == nil {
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
		rules, err := n1.Roster().Rules()
		if err != nil {
			t.Fatal(err)
		}
		rules.CAs = append(rules.CAs, old)
		n1.Identity().SetRules(rules)
		if err := w.Impostor(loot, "new", "10.0.0.61").TryPort(n1); err != nil {
			t.Errorf("refused with a certificate by a trusted CA: %v", err)
		}
	})
}

// TestCACancel: a change of the CA can be cancelled until the new CA issues, even if one member does not
// answer the arbiter and another, which trusts the new CA already, is off. No connection is closed, and the
// CA can be changed again.
func TestCACancel(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4 m5", func(t *testing.T, w *testcluster.World) {
		n1, m4, m5 := w.Host("n1"), w.Host("m4"), w.Host("m5")
		w.Steady("n1", 1)
		w.Enrolled(5)
		w.Keyed()
		former := n1.Identity().IssuingCA()
		cancel := func() (api.Done, error) { return n1.Order(api.Order{Verb: api.VerbRotateCancel, To: "ca"}) }
		if done, err := cancel(); err != nil || !done.Unchanged {
			t.Errorf("cancelled before anything has begun: %v", err)
		}
		if _, err := n1.Order(api.Order{Verb: api.VerbRotateCancel, To: "tokens"}); err == nil || !strings.Contains(err.Error(), "only ca") {
			t.Errorf("tokens: %v", err)
		}
		op := testcluster.AccessClient(t, w, "n1", api.AccessRequest{Name: "laptop", Role: api.Operator, Seconds: 36000}, "n1")
		tok := w.Token("n1", api.TokenSpec{})
		conn, err := w.Host("n2").Port().RaftLayer().Dial("n1", time.Second)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()

		arbiter := w.Host(n1.Arbiter())
		w.Net.Cut(arbiter.IP, m4.IP) // the others reach m4, and the arbiter does not
		w.RotateCA(api.Order{})
		w.Until(30*time.Second, "m5 trusts the new CA, too", func() bool { return len(m5.Identity().Believes()) == 2 })
		m5.Crash()
		if s := n1.State().Trust.CA.Stage; s != 1 {
			t.Fatalf("the change is at stage %d: this proves nothing", s)
		}
		d, err := cancel()
		if err != nil || !strings.Contains(d.Text, "stays as it is") {
			t.Fatalf("%+v, %v", d, err)
		}
		unchanged := func(hosts ...*testcluster.Host) func() bool {
			return func() bool {
				for _, h := range hosts {
					cas, keys, by := h.Authorities()
					if len(cas) != 1 || cas[0] != former || by != former || len(keys) > 1 || len(keys) == 1 && keys[0] != former || len(h.Identity().Believes()) != 1 {
						return false
					}
				}
				return true
			}
		}
		w.Until(10*time.Second, "nothing of the new CA is left", unchanged(n1, w.Host("n2"), w.Host("v3")))
		conn.SetReadDeadline(time.Now().Add(time.Second))
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("a connection was closed: %v", err)
		}
		if r, err := n1.Ask().Rotation(t.Context()); err != nil || r.CA.Stage != 0 || r.CA.CA != former {
			t.Errorf("%+v, %v", r, err)
		}
		if _, err := op.Status(t.Context()); err != nil {
			t.Errorf("the access: %v", err)
		}
		w.Net.Heal(arbiter.IP, m4.IP)
		m5.Boot()
		w.Until(2*time.Minute, "those that were away are as before", unchanged(m4, m5))
		w.Until(2*time.Minute, "they are there", func() bool {
			return !slices.ContainsFunc([]*testcluster.Host{m4, m5}, func(h *testcluster.Host) bool {
				return !n1.Hears(h.Name) || h.Reaches(n1) != nil || n1.Reaches(h) != nil
			})
		})
		list, err := n1.Ask().Tokens(t.Context())
		if err != nil || !slices.ContainsFunc(list.Tokens, func(k api.Token) bool { return k.ID == tok.ID() && k.State == "revoked" }) {
			t.Errorf("the token: %+v, %v", list, err)
		}

		m5.Crash()
		w.Missed("m5")
		w.RotateCA(api.Order{})
		waitsFor(w, "m5")
		if _, err := cancel(); err == nil || !strings.Contains(err.Error(), "too late") || !strings.Contains(err.Error(), "relevo rotate ca") {
			t.Errorf("after the second step: %v", err)
		}
		m5.Boot()
		w.OneCA(former, w.Hosts...)
		w.Undisturbed()
	})
}

// TestCAArbiter: the arbiter is lost at each step of the change, with the keys that it alone had. The
// next arbiter goes on by itself.
func TestCAArbiter(t *testing.T) {
	for _, step := range []string{"begun", "issuing", "one renewed"} {
		if testing.Short() && step != "begun" {
			continue
		}
		t.Run(step, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3 v4 v5 m6", func(t *testing.T, w *testcluster.World) {
				n1, away := w.Host("n1"), w.Host("m6") // the change has to wait for it
				w.Steady("n1", 1)
				w.Enrolled(6)
				w.Keyed()
				former := n1.Identity().IssuingCA()
				away.Crash()
				w.Missed(away.Name)
				w.Steady("n1", 1)
				arbiter := w.Host(n1.Arbiter())
				w.Tell("the arbiter is %s, away is %s", arbiter.Name, away.Name)
				lost := make(chan struct{})
				go func() { // at the moment of the step
					defer close(lost)
					for a := arbiter.Agent; ; {
						changed := a.Cluster.Changed()
						ca := a.Cluster.Quorum.State().Trust.CA
						if step == "begun" && ca.Stage == 1 || step == "issuing" && ca.Stage == 2 || step == "one renewed" && len(ca.Renewed) > 0 {
							arbiter.Unplug()
							return
						}
						<-changed
					}
				}()
				w.Until(time.Minute, "it begins", func() bool {
					_, err := n1.Order(api.Order{Verb: api.VerbRotate, To: "ca"})
					select {
					case <-lost: // perhaps before it could answer
						return true
					default:
						return err == nil
					}
				})
				<-lost
				left := arbiter.State().Trust.CA
				w.Tell("the arbiter is lost at stage %d, renewed: %v", left.Stage, left.Renewed)
				arbiter.Crash()
				key, err := trust.Fingerprint(left.Certs[min(1, len(left.Certs)-1)])
				if err != nil {
					t.Fatal(err)
				}
				spread := slices.ContainsFunc(w.Hosts, func(h *testcluster.Host) bool { return h.Agent != nil && slices.Contains(h.Agent.Trust.CAKeys(), key) })
				w.Until(3*time.Minute, "the next arbiter goes on", func() bool {
					t := n1.State().Trust
					return t.CA.Stage == 2 && len(t.CA.Renewed) >= 4
				})
				if now := n1.State().Trust.CA.Certs; step == "begun" && !spread && slices.Equal(now[0], left.Certs[1]) {
					t.Error("a CA issues whose key was lost with the host that made it")
				}
				arbiter.Boot()
				away.Boot()
				w.OneCA(former, w.Hosts...)
				// The master may change meanwhile: an election may take longer than a lease.
				w.Until(2*time.Minute, "there is a master", func() bool { return w.Master() != "" })
			})
		})
	}
}
