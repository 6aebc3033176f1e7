package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// TestCA: a voter is stolen and removed, and the CA is changed. The master goes on, every member gets a
// certificate by the new CA, and the stolen key of the former CA opens nothing.
func TestCA(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3+ v4+ m5+", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		w.Steady("n1", 1)
		w.Enrolled(5)
		w.Keyed()
		former := n1.Identity().IssuingCA()
		var stolen *testcluster.Host
		for _, h := range w.Hosts[1:] {
			if h.HasCA() && n1.IsVoter(h.Name) && h.Name != n1.Arbiter() {
				stolen = h
			}
		}
		loot := stolen.CopySecrets()
		tok := w.Token("n1", api.TokenSpec{})
		op := testcluster.AccessClient(t, w, "n1", api.AccessRequest{Name: "laptop", Role: api.Operator, Seconds: 36000}, "n1")
		w.Until(10*time.Second, "the access works", func() bool { _, err := op.Status(t.Context()); return err == nil })
		// Until then, the stolen key opens the port for a new name, but not for a member's.
		if err := w.Impostor(loot, "new", "10.0.0.60").TryPort(n1); err != nil {
			t.Errorf("with the CA's key, before it is changed: %v", err)
		}
		if err := w.Impostor(loot, "m5", "10.0.0.61").TryPort(n1); err == nil {
			t.Error("a certificate for a member's name on another key is accepted")
		}
		if _, err := n1.Order(api.Order{Verb: api.VerbRemove, To: stolen.Name, Force: true}); err != nil {
			t.Fatal(err)
		}
		stolen.Crash()
		d := w.RotateCA(api.Order{})
		for _, want := range []string{tok.ID(), "laptop"} {
			if !strings.Contains(d.Text, want) {
				t.Errorf("the answer says nothing of %s: %s", want, d.Text)
			}
		}
		// Each host puts the change in force a moment after it was agreed on.
		thief := w.Impostor(loot, "new", "10.0.0.62")
		w.Until(time.Second, "the stolen key opens the port for no new name", func() bool { return thief.TryPort(w.Host(n1.Arbiter())) != nil })
		if _, err := n1.Order(api.Order{Verb: api.VerbRotate, To: "ca"}); err == nil || !strings.Contains(err.Error(), "already") {
			t.Errorf("a second change: %v", err)
		}
		rest := slices.DeleteFunc(slices.Clone(w.Hosts), func(h *testcluster.Host) bool { return h == stolen })
		w.OneCA(former, rest...)
		r, err := n1.Ask().Rotation(t.Context())
		if err != nil || r.CA.Stage != 0 || r.CA.CA == former || len(r.CA.Missing) > 0 {
			t.Errorf("%+v, %v", r, err)
		}
		for _, h := range rest {
			if err := w.Impostor(loot, "new", "10.0.0.63").TryPort(h); err == nil {
				t.Errorf("%s accepts a certificate by the stolen key", h.Name)
			}
			for _, o := range rest {
				if o != h {
					if err := h.Reaches(o); err != nil {
						t.Errorf("%s does not reach %s: %v", h.Name, o.Name, err)
					}
				}
			}
		}
		op.Close()
		if _, err := op.Status(t.Context()); err == nil || !strings.Contains(err.Error(), "the cluster's CA was changed") || !strings.Contains(err.Error(), "relevo access create") {
			t.Errorf("the file of an access by the former CA: %v", err)
		}
		op = testcluster.AccessClient(t, w, "m5", api.AccessRequest{Name: "laptop", Role: api.Operator, Seconds: 36000}, "m5")
		w.Until(10*time.Second, "the new file works, also with a member that does not vote", func() bool { _, err := op.Status(t.Context()); return err == nil })
		m5 := w.Host("m5")
		w.Until(time.Minute, "m5 lists it", func() bool {
			l, err := m5.Ask().AccessList(t.Context())
			return err == nil && len(l.Access) == 1 && l.Access[0].Name == "laptop"
		})
		if _, err := m5.Ask().AccessRevoke(t.Context(), "laptop"); err != nil {
			t.Error(err)
		}
		w.Until(10*time.Second, "it is revoked there, too", func() bool {
			_, err := op.Status(t.Context())
			return err != nil && strings.Contains(err.Error(), "was revoked")
		})
		w.Undisturbed()

		// The next host joins with a token of the new CA, and the cluster survives a power cut.
		board := stolen.Replacement("10.0.0.70", "board")
		board.Name = "v6"
		board.Config = testcluster.NewConfig(t, board, stolen.Config.Join)
		w.Hosts = append(slices.Clone(rest), board)
		if _, err := board.Join(tok, board.Name, "n1"); err == nil {
			t.Error("a token of the former CA lets a host in")
		}
		board.JoinAndBoot(w.Token("m5", api.TokenSpec{}), "n1")
		w.Enrolled(5)
		w.Until(time.Minute, "it is a member", func() bool { return board.Reaches(n1) == nil && n1.Reaches(board) == nil })
		for _, h := range w.Hosts {
			h.Crash()
		}
		for _, h := range w.Hosts {
			h.Boot()
		}
		w.Until(2*time.Minute, "there is a master again", func() bool { return w.Master() == "n1" })
		// And the CA can be changed again.
		former = n1.Identity().IssuingCA()
		w.RotateCA(api.Order{})
		w.OneCA(former, w.Hosts...)
	})
}

// TestCAAway: the change of the CA waits for a member that is away, for 400 days, and lets it in again.
// Meanwhile the former CA counts for that member alone.
func TestCAAway(t *testing.T) {
	for _, vote := range []bool{true, false} {
		if testing.Short() && !vote {
			continue
		}
		t.Run(map[bool]string{true: "a voter", false: "no voter"}[vote], func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3 v4 m5", func(t *testing.T, w *testcluster.World) {
				n1, away := w.Host("n1"), w.Host("m5")
				w.Steady("n1", 1)
				w.Enrolled(5)
				w.Voteless()
				if vote {
					if away = w.Host("v3"); !n1.IsVoter("v3") {
						away = w.Host("v4")
					}
				}
				w.Keyed()
				former := n1.Identity().IssuingCA()
				loot := n1.CopySecrets()
				away.Crash()
				w.Missed(away.Name)
				w.Steady("n1", 1)
				if d := w.RotateCA(api.Order{}); !strings.Contains(d.Text, away.Name) {
					t.Errorf("the answer does not name the host that is away: %s", d.Text)
				}
				w.Until(3*time.Minute, "the change waits for that host alone", func() bool {
					r, err := n1.Ask().Rotation(t.Context())
					return err == nil && r.CA.Stage == 2 && slices.Equal(r.CA.Missing, []string{away.Name}) && len(r.CA.Behind) == 0
				})
				w.Until(10*time.Second, "the status says so", func() bool {
					s, err := n1.Ask().Status(t.Context())
					return err == nil && slices.ContainsFunc(s.Problems, func(p api.Problem) bool {
						return strings.Contains(p.What, "the CA is being changed, and waits for "+away.Name)
					})
				})
				for _, name := range []string{"new", away.Name} {
					if err := w.Impostor(loot, name, "10.0.0.60").TryPort(n1); err == nil {
						t.Errorf("the former CA counts for %s on a thief's key", name)
					}
				}
				w.Undisturbed()
				for _, h := range w.Hosts {
					if h != away {
						h.Crash()
					}
				}
				time.Sleep(400 * testcluster.Day)
				for _, h := range w.Hosts {
					h.Boot()
				}
				w.OneCA(former, w.Hosts...)
				w.Until(2*time.Minute, "all are there", func() bool {
					for _, h := range w.Hosts {
						if !n1.Hears(h.Name) || h != n1 && h.Reaches(n1) != nil {
							return false
						}
					}
					return w.Master() != ""
				})
			})
		})
	}
}

// TestCAFinish: a person ends a change of the CA that waits for a member. That member is refused, says
// why, and comes back with a token.
func TestCAFinish(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		n1, away := w.Host("n1"), w.Host("m4")
		w.Steady("n1", 1)
		w.Enrolled(4)
		w.Keyed()
		former := n1.Identity().IssuingCA()
		finish := api.Order{Verb: api.VerbRotate, To: "ca", Finish: true}
		if done, err := n1.Order(finish); err != nil || !done.Unchanged {
			t.Errorf("finished before it has begun: %v", err)
		}
		away.Crash()
		w.Missed("m4")
		w.RotateCA(api.Order{})
		if _, err := n1.Order(finish); err == nil || !strings.Contains(err.Error(), "does not issue yet") {
			t.Errorf("too early: %v", err)
		}
		w.Until(3*time.Minute, "only m4 is missing", func() bool {
			return slices.Equal(n1.State().Trust.AwaitingNewCert(), []string{"m4"}) && n1.State().Trust.CA.Stage == 2
		})
		d, err := n1.Order(finish)
		if err != nil || !strings.Contains(d.Text, "relevo token create --replace m4") {
			t.Fatalf("%+v, %v", d, err)
		}
		w.OneCA(former, n1, w.Host("n2"), w.Host("v3"))
		away.Boot()
		time.Sleep(time.Minute)
		if err := n1.Reaches(away); err == nil {
			t.Error("n1 calls a host with a certificate by the former CA")
		}
		if err := away.Reaches(n1); err == nil {
			t.Error("n1 lets in a host with a certificate by the former CA")
		} else if !strings.Contains(err.Error(), "the CA") {
			t.Errorf("the refusal does not say why: %v", err)
		}
		said := func(h *testcluster.Host) bool {
			s, err := h.Ask().Status(t.Context())
			return err == nil && slices.ContainsFunc(s.Problems, func(p api.Problem) bool {
				return strings.Contains(p.What, "by a CA that this host does not know") && strings.Contains(p.Do, "relevo token create --replace "+h.Name)
			})
		}
		w.Until(time.Minute, "m4 says why nobody answers it", func() bool { return said(away) })
		if said(n1) || said(w.Host("v3")) {
			t.Error("a member says that it does not know the CA")
		}
		away.Crash()
		tok := w.Token("n1", api.TokenSpec{Node: "m4", Replace: true})
		w.Missed("m4")
		away.JoinAndBoot(tok, "n1")
		w.Until(2*time.Minute, "it is back", func() bool {
			return n1.Hears("m4") && away.Reaches(n1) == nil && n1.Reaches(away) == nil
		})
		w.Undisturbed()
	})
}
