package agent

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
)

// authorities returns fingerprints of CAs from the trust directory of h: those that it trusts, those whose
// keys it has, and the one that signed its certificate.
func (h *testHost) authorities() (cas, keys []string, by string) {
	h.w.t.Helper()
	id, err := peer.Load(h.cfg.Peer.PKIDir)
	if err != nil {
		h.w.t.Fatalf("%s: %v", h.name, err)
	}
	keys, err = peer.Authorities(h.cfg.Peer.PKIDir)
	if err != nil {
		h.w.t.Fatalf("%s: %v", h.name, err)
	}
	return id.Believes(), keys, id.IssuedBy()
}

// rotateCA orders a change of the CA, and waits until an arbiter has taken the order.
func (w *world) rotateCA(o api.Order) (d api.Done) {
	w.t.Helper()
	o.Verb, o.To = api.VerbRotate, "ca"
	w.until(time.Minute, "the CA begins to be changed", func() bool {
		var err error
		if d, err = w.hosts[0].order(o); err != nil && !strings.Contains(err.Error(), "try again") {
			w.t.Fatal(err)
		}
		return err == nil
	})
	w.tell("the CA: %s", d.Text)
	return d
}

// oneCA waits until hosts trust one CA alone, which is not the former, and have a certificate and keys by no
// other.
func (w *world) oneCA(former string, hosts ...*testHost) {
	w.t.Helper()
	w.until(3*time.Minute, "the CA is changed", func() bool {
		// The agents are asked first: reading the files checks signatures, and this runs thousands of times.
		if slices.ContainsFunc(hosts, func(h *testHost) bool {
			return len(h.identity().Believes()) != 1 || h.identity().IssuedBy() == former
		}) {
			return false
		}
		for _, h := range hosts {
			cas, keys, by := h.authorities()
			if len(cas) != 1 || cas[0] == former || by != cas[0] || slices.Contains(keys, former) || h.identity().IssuedBy() != by {
				return false
			}
			if h.isVoter(h.name) && len(keys) != 1 {
				return false
			}
		}
		return true
	})
}

// TestWholeCA: a voter is stolen and removed, and the CA is changed. The master goes on, every member gets a
// certificate by the new CA, and the stolen key of the former CA opens nothing.
func TestWholeCA(t *testing.T) {
	founded(t, "n1 n2 v3 v4 m5", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		w.steady("n1", 1)
		w.enrolled(5)
		w.keyed(3)
		former := n1.identity().IssuingCA()
		var stolen *testHost
		for _, h := range w.hosts[1:] {
			if h.hasCA() && h.name != n1.arbiter() {
				stolen = h
			}
		}
		loot := stolen.copySecrets()
		tok := w.token("n1", api.TokenSpec{})
		op := accessClient(t, w, "n1", api.AccessRequest{Name: "laptop", Role: api.Operator, Seconds: 36000}, "n1")
		w.until(10*time.Second, "the access works", func() bool { _, err := op.Status(t.Context()); return err == nil })
		// Until then, the stolen key opens the port for a new name, but not for a member's.
		if err := w.impostor(loot, "new", "10.0.0.60").tryPort(n1); err != nil {
			t.Errorf("with the CA's key, before it is changed: %v", err)
		}
		if err := w.impostor(loot, "m5", "10.0.0.61").tryPort(n1); err == nil {
			t.Error("a certificate for a member's name on another key is accepted")
		}
		if _, err := n1.order(api.Order{Verb: api.VerbRemove, To: stolen.name, Force: true}); err != nil {
			t.Fatal(err)
		}
		stolen.crash()
		d := w.rotateCA(api.Order{})
		for _, want := range []string{tok.ID(), "laptop"} {
			if !strings.Contains(d.Text, want) {
				t.Errorf("the answer says nothing of %s: %s", want, d.Text)
			}
		}
		// Each host puts the change in force a moment after it was agreed on.
		thief := w.impostor(loot, "new", "10.0.0.62")
		w.until(time.Second, "the stolen key opens the port for no new name", func() bool { return thief.tryPort(w.host(n1.arbiter())) != nil })
		if _, err := n1.order(api.Order{Verb: api.VerbRotate, To: "ca"}); err == nil || !strings.Contains(err.Error(), "already") {
			t.Errorf("a second change: %v", err)
		}
		rest := slices.DeleteFunc(slices.Clone(w.hosts), func(h *testHost) bool { return h == stolen })
		w.oneCA(former, rest...)
		r, err := n1.ask().Rotation(t.Context())
		if err != nil || r.CA.Stage != 0 || r.CA.CA == former || len(r.CA.Missing) > 0 {
			t.Errorf("%+v, %v", r, err)
		}
		for _, h := range rest {
			if err := w.impostor(loot, "new", "10.0.0.63").tryPort(h); err == nil {
				t.Errorf("%s accepts a certificate by the stolen key", h.name)
			}
			for _, o := range rest {
				if o != h {
					if err := h.reaches(o); err != nil {
						t.Errorf("%s does not reach %s: %v", h.name, o.name, err)
					}
				}
			}
		}
		op.Close()
		if _, err := op.Status(t.Context()); err == nil || !strings.Contains(err.Error(), "the cluster's CA was changed") || !strings.Contains(err.Error(), "relevo access create") {
			t.Errorf("the file of an access by the former CA: %v", err)
		}
		op = accessClient(t, w, "m5", api.AccessRequest{Name: "laptop", Role: api.Operator, Seconds: 36000}, "m5")
		w.until(10*time.Second, "the new file works, also with a member that does not vote", func() bool { _, err := op.Status(t.Context()); return err == nil })
		m5 := w.host("m5")
		if l, err := m5.ask().AccessList(t.Context()); err != nil || len(l.Access) != 1 || l.Access[0].Name != "laptop" {
			t.Errorf("%+v, %v", l, err)
		}
		if _, err := m5.ask().AccessRevoke(t.Context(), "laptop"); err != nil {
			t.Error(err)
		}
		w.until(10*time.Second, "it is revoked there, too", func() bool {
			_, err := op.Status(t.Context())
			return err != nil && strings.Contains(err.Error(), "was revoked")
		})
		w.undisturbed()

		// The next host joins with a token of the new CA, and the cluster survives a power cut.
		board := stolen.replacement("10.0.0.70", "board")
		board.name = "v6"
		board.cfg = testConfig(t, board, stolen.cfg.Join)
		w.hosts = append(slices.Clone(rest), board)
		if _, err := board.join(tok, board.name, "n1"); err == nil {
			t.Error("a token of the former CA lets a host in")
		}
		board.joinAndBoot(w.token("m5", api.TokenSpec{}), "n1")
		w.enrolled(5)
		w.until(time.Minute, "it is a member", func() bool { return board.reaches(n1) == nil && n1.reaches(board) == nil })
		for _, h := range w.hosts {
			h.crash()
		}
		for _, h := range w.hosts {
			h.boot()
		}
		w.until(2*time.Minute, "there is a master again", func() bool { return w.master() == "n1" })
		// And the CA can be changed again.
		former = n1.identity().IssuingCA()
		w.rotateCA(api.Order{})
		w.oneCA(former, w.hosts...)
	})
}

// TestWholeCAAway: the change of the CA waits for a member that is away, for 400 days, and lets it in again.
// Meanwhile the former CA counts for that member alone.
func TestWholeCAAway(t *testing.T) {
	for _, vote := range []bool{true, false} {
		if testing.Short() && !vote {
			continue
		}
		t.Run(map[bool]string{true: "a voter", false: "no voter"}[vote], func(t *testing.T) {
			founded(t, "n1 n2 v3 v4 m5", func(t *testing.T, w *world) {
				n1, away := w.host("n1"), w.host("m5")
				w.steady("n1", 1)
				w.enrolled(5)
				w.voteless()
				if vote {
					if away = w.host("v3"); !n1.isVoter("v3") {
						away = w.host("v4")
					}
				}
				w.until(time.Minute, "only voters keep the CA's key", func() bool { return away.hasCA() == vote })
				former := n1.identity().IssuingCA()
				loot := n1.copySecrets()
				away.crash()
				w.missed(away.name)
				w.steady("n1", 1)
				if d := w.rotateCA(api.Order{}); !strings.Contains(d.Text, away.name) {
					t.Errorf("the answer does not name the host that is away: %s", d.Text)
				}
				w.until(3*time.Minute, "the change waits for that host alone", func() bool {
					r, err := n1.ask().Rotation(t.Context())
					return err == nil && r.CA.Stage == 2 && slices.Equal(r.CA.Missing, []string{away.name}) && len(r.CA.Behind) == 0
				})
				w.until(10*time.Second, "the status says so", func() bool {
					s, err := n1.ask().Status(t.Context())
					return err == nil && slices.ContainsFunc(s.Problems, func(p api.Problem) bool {
						return strings.Contains(p.What, "the CA is being changed, and waits for "+away.name)
					})
				})
				for _, name := range []string{"new", away.name} {
					if err := w.impostor(loot, name, "10.0.0.60").tryPort(n1); err == nil {
						t.Errorf("the former CA counts for %s on a thief's key", name)
					}
				}
				w.undisturbed()
				for _, h := range w.hosts {
					if h != away {
						h.crash()
					}
				}
				time.Sleep(400 * day)
				for _, h := range w.hosts {
					h.boot()
				}
				w.oneCA(former, w.hosts...)
				w.until(2*time.Minute, "all are there", func() bool {
					for _, h := range w.hosts {
						if !n1.hears(h.name) || h != n1 && h.reaches(n1) != nil {
							return false
						}
					}
					return w.master() != ""
				})
			})
		})
	}
}

// TestWholeCAFinish: a person ends a change of the CA that waits for a member. That member is refused, says
// why, and comes back with a token.
func TestWholeCAFinish(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		n1, away := w.host("n1"), w.host("m4")
		w.steady("n1", 1)
		w.enrolled(4)
		w.keyed(3)
		former := n1.identity().IssuingCA()
		finish := api.Order{Verb: api.VerbRotate, To: "ca", Finish: true}
		if _, err := n1.order(finish); err == nil || !strings.Contains(err.Error(), "not being changed") {
			t.Errorf("finished before it has begun: %v", err)
		}
		away.crash()
		w.missed("m4")
		w.rotateCA(api.Order{})
		if _, err := n1.order(finish); err == nil || !strings.Contains(err.Error(), "does not issue yet") {
			t.Errorf("too early: %v", err)
		}
		w.until(3*time.Minute, "only m4 is missing", func() bool {
			return slices.Equal(n1.state().Trust.Waiting(), []string{"m4"}) && n1.state().Trust.CA.Stage == 2
		})
		d, err := n1.order(finish)
		if err != nil || !strings.Contains(d.Text, "relevo token create --replace m4") {
			t.Fatalf("%+v, %v", d, err)
		}
		w.oneCA(former, n1, w.host("n2"), w.host("v3"))
		away.boot()
		time.Sleep(time.Minute)
		if err := n1.reaches(away); err == nil {
			t.Error("n1 calls a host with a certificate by the former CA")
		}
		if err := away.reaches(n1); err == nil {
			t.Error("n1 lets in a host with a certificate by the former CA")
		} else if !strings.Contains(err.Error(), "the CA") {
			t.Errorf("the refusal does not say why: %v", err)
		}
		said := func(h *testHost) bool {
			s, err := h.ask().Status(t.Context())
			return err == nil && slices.ContainsFunc(s.Problems, func(p api.Problem) bool {
				return strings.Contains(p.What, "by a CA that this host does not know") && strings.Contains(p.Do, "relevo token create --replace "+h.name)
			})
		}
		w.until(time.Minute, "m4 says why nobody answers it", func() bool { return said(away) })
		if said(n1) || said(w.host("v3")) {
			t.Error("a member says that it does not know the CA")
		}
		away.crash()
		tok := w.token("n1", api.TokenSpec{Node: "m4", Replace: true})
		w.missed("m4")
		away.joinAndBoot(tok, "n1")
		w.until(2*time.Minute, "it is back", func() bool {
			return n1.hears("m4") && away.reaches(n1) == nil && n1.reaches(away) == nil
		})
		w.undisturbed()
	})
}
