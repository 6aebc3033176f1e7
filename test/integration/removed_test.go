package integration

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/test/testcluster"
)

// removalTold returns what the agent of a removed host answers, and checks all its answers; "" = it does not
// know yet that it was removed.
func removalTold(h *testcluster.Host) string {
	o := h.Agent.Removed()
	if o == nil {
		return ""
	}
	s, err := o.Status(h.World.T.Context())
	if err != nil || s.Removed == nil || len(s.Problems) != 1 || s.Problems[0].Severity != api.Critical {
		h.World.T.Fatalf("%+v, %v", s, err)
	}
	var found []api.Finding
	o.Doctor(h.World.T.Context(), func(more ...api.Finding) { found = append(found, more...) })
	if len(found) != 1 || found[0].Result != api.FindingWrong || found[0].What != s.Problems[0].What || found[0].Do == "" {
		h.World.T.Errorf("the doctor: %+v", found)
	}
	for what, ask := range map[string]func() error{
		"history": func() error { _, err := o.History(h.World.T.Context()); return err },
		"explain": func() error { _, err := o.Explain(h.World.T.Context(), 0); return err },
		"boards":  func() error { _, err := o.Health(h.World.T.Context()); return err },
		"order":   func() error { _, err := o.Do(h.World.T.Context(), api.Order{Verb: api.VerbPause}); return err },
	} {
		if err := ask(); err == nil || !strings.Contains(err.Error(), s.Problems[0].What) || !strings.Contains(err.Error(), "relevo join TOKEN") {
			h.World.T.Errorf("%s: %v", what, err)
		}
	}
	if d, err := o.Do(h.World.T.Context(), api.Order{Verb: api.VerbLeave}); err != nil || !strings.Contains(d.Text, "nothing left to leave") {
		h.World.T.Errorf("it leaves with %q, %v", d.Text, err)
	}
	return s.Problems[0].What
}

// TestRemoved: a removed host says who removed it and why, whether it was on at that time or not. It
// still does after a restart, and joins again with a token.
func TestRemoved(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3+ m4+", func(t *testing.T, w *testcluster.World) {
		n1, n2, m4 := w.Host("n1"), w.Host("n2"), w.Host("m4")
		w.Steady("n1", 1)
		w.Enrolled(4)
		arbiter := w.Host(n1.Arbiter())
		if _, err := m4.Order(api.Order{Verb: api.VerbRemove, To: "n1"}); err == nil || !strings.Contains(err.Error(), "n1 is the master, and it is alive: `relevo switchover`") {
			t.Errorf("removal of the master: %v", err)
		}
		if _, err := m4.Order(api.Order{Verb: api.VerbRemove, To: arbiter.Name}); err == nil || !strings.Contains(err.Error(), "cannot remove itself") {
			t.Errorf("removal of the arbiter: %v", err)
		}
		m4.Crash()
		w.Missed("m4")
		for _, name := range []string{"m4", "n2"} {
			if _, err := n1.Order(api.Order{Verb: api.VerbRemove, To: name, Force: true, Why: "sold"}); err != nil {
				t.Fatal(err)
			}
		}
		w.Until(time.Minute, "no status shows them", func() bool {
			v, err := n1.Ask().Members(t.Context())
			s, err2 := n1.Ask().Status(t.Context())
			told := slices.ContainsFunc(s.Problems, func(p api.Problem) bool {
				return p.Code != api.CodeKeyExposed && (strings.Contains(p.What, "m4") || strings.Contains(p.What, "n2"))
			})
			return err == nil && err2 == nil && !told && len(v.Members) == 2 && v.Members[0].Node == "n1" && v.Members[1].Node == "v3"
		})
		liar, _ := testcluster.FoundCluster(t)
		fake := signRemoval(w, n2, filepath.Join(liar, "pki"))
		if x, err := n2.Agent.Membership.VerifyRemoval(fake); err == nil {
			t.Errorf("a removal signed by another CA counts: %+v", x)
		}
		old := signRemoval(w, n2, n1.Config.Peer.PKIDir)
		if _, err := n2.Agent.Membership.VerifyRemoval(old); err != nil {
			t.Errorf("a removal signed by the CA: %v", err)
		}
		// It may, before gossip has missed it.
		w.Until(time.Minute, "n2 may come back at once", func() bool { return n1.Roster().WasRemoved("n2") })
		tok := w.Token("n1", api.TokenSpec{Server: true})
		if _, err := n2.Join(tok, "n2", "n1"); err != nil {
			t.Errorf("n2 is not let in again: %v", err)
		}
		m4.Boot()
		for _, h := range []*testcluster.Host{n2, m4} {
			w.Until(time.Minute, h.Name+" says that it was removed", func() bool { return removalTold(h) != "" })
			if got := removalTold(h); !strings.Contains(got, "was removed from the cluster home by ann@n1 on 2000-01-01 00:0") || !strings.Contains(got, "(sold)") {
				t.Errorf("%s: %s", h.Name, got)
			}
		}
		n2.Shutdown() // without an error
		n2.Boot()
		if got := removalSaved(n2); got == "" || n2.Port() != nil {
			t.Errorf("after a restart: %q, or it takes part", got)
		}
		time.Sleep(time.Minute)
		n2.Shutdown()
		if left, removed := departed(n2); left || removed != removalSaved(n2) {
			t.Errorf("the disk of n2 says that it left: %v, or was removed: %q", left, removed)
		}
		n2.JoinAndBoot(tok, "n1")
		w.Until(2*time.Minute, "n2 is a member again", func() bool {
			return n1.Hears("n2") && n2.Reaches(n1) == nil && n1.Reaches(n2) == nil
		})
		w.Ready("n1", 1)
		if n2.WasRemoved() {
			t.Error("n2 believes that it was removed")
		}
		if _, removed := departed(n2); removed != "" {
			t.Errorf("n2 is a member, and %s", removed)
		}
		if x, err := n2.Agent.Membership.VerifyRemoval(old); err == nil {
			t.Errorf("a removal of its former key counts: %+v", x)
		}
	})
}

// TestRemovedCA: a host is removed while it is off, and the CA is changed twice before it is back. It
// knows no CA that counts now, and says all the same who removed it. It joins again with a token, and so does
// a host that heard of its removal before.
func TestRemovedCA(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 v4 m5", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		w.Steady("n1", 1)
		w.Enrolled(5)
		w.Keyed()
		was := n1.Identity().IssuingCA()
		w.RotateCA(api.Order{}) // puts the CA into the roster
		w.OneCA(was, w.Hosts...)
		gone := []*testcluster.Host{w.Host("n2"), w.Host("m5")}
		var rest []*testcluster.Host
		for _, h := range w.Hosts {
			if !slices.Contains(gone, h) {
				rest = append(rest, h)
			}
		}
		off, told := gone[0], gone[1]
		off.Crash()
		w.Missed(off.Name)
		for _, h := range gone {
			w.Until(time.Minute, h.Name+" is removed", func() bool {
				_, err := n1.Order(api.Order{Verb: api.VerbRemove, To: h.Name, Why: "sold", Force: h == told})
				return err == nil || n1.Roster().WasRemoved(h.Name)
			})
		}
		w.Until(15*time.Second, told.Name+" is told", func() bool { return removalTold(told) != "" })
		knew := n1.Identity().IssuingCA()
		for range 2 {
			former := n1.Identity().IssuingCA()
			w.RotateCA(api.Order{})
			w.OneCA(former, rest...)
		}
		for _, h := range gone {
			if h == off {
				h.Boot()
			}
			if cas, _, _ := h.Authorities(); len(cas) != 1 || cas[0] != knew {
				t.Fatalf("%s knows %v: this proves nothing", h.Name, cas)
			}
			w.Until(time.Minute, h.Name+" says that it was removed", func() bool { return removalTold(h) != "" })
			if got := removalTold(h); !strings.Contains(got, "was removed from the cluster home by ann@n1 on 2000-01-01 00:") || !strings.Contains(got, "(sold)") {
				t.Errorf("%s: %s", h.Name, got)
			}
			h.Shutdown()
			if removalSaved(h) == "" {
				t.Errorf("%s has forgotten it over a restart", h.Name)
			}
			h.JoinAndBoot(w.Token("n1", api.TokenSpec{Server: h == off}), "n1")
		}
		w.Enrolled(5)
		w.Until(2*time.Minute, "they are members again", func() bool {
			for _, h := range gone {
				if !n1.Hears(h.Name) || h.Reaches(n1) != nil || n1.Reaches(h) != nil {
					return false
				}
			}
			return true
		})
		w.Ready("n1", 1)
		for _, h := range w.Hosts {
			cas, keys, by := h.Authorities()
			if len(cas) != 1 || by != cas[0] || len(keys) > 1 {
				t.Errorf("%s believes %v, has the keys of %v and a certificate by %s", h.Name, cas, keys, by)
			}
		}
		// A host does not adopt a roster with CAs that it cannot know, as its own old raft log may hold it.
		foreign, _ := testcluster.FoundCluster(t)
		ca, err := peer.LoadAuthority(filepath.Join(foreign, "pki"))
		if err != nil {
			t.Fatal(err)
		}
		old := n1.State().Trust
		old.Version, old.CA.Certs = old.Version+1, [][]byte{ca.Certificate().Raw}
		if err := gone[0].Agent.Trust.ApplyTrust(old); err != nil || gone[0].Roster().Version == old.Version {
			t.Errorf("a host trusts no member any more: %v", err)
		}
		w.Undisturbed()
	})
}

// TestRefusalNotConfirmed: a member hangs up on n1, as if n1 was removed, and is off afterwards. The
// others tell n1 that it was not removed, so it stops asking.
func TestRefusalNotConfirmed(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		n1, m4 := w.Host("n1"), w.Host("m4")
		w.Steady("n1", 1)
		w.Enrolled(4)
		m4.Crash()
		l, err := w.Net.Listen(m4.IP + ":7947")
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		go func() { // hangs up on every caller
			defer close(done)
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				c.Close()
			}
		}()
		if err := n1.Reaches(m4); err == nil {
			t.Error("m4 is there")
		}
		l.Close()
		<-done
		if by, refused := n1.Port().Refusing(); !refused || by != "m4" {
			t.Fatalf("refused by %q, %v: this proves nothing", by, refused)
		}
		w.Until(2*membership.RefusalCheckInterval, "another member has told n1 that it was not removed", func() bool { _, refused := n1.Port().Refusing(); return !refused })
		if n1.WasRemoved() {
			t.Error("n1 believes that it was removed")
		}
		w.Ready("n1", 1)
	})
}

// signRemoval makes the statement that h was removed, signed by the CA in the directory pki.
func signRemoval(w *testcluster.World, h *testcluster.Host, pki string) peer.Verdict {
	w.T.Helper()
	ca, err := peer.LoadAuthority(pki)
	if err != nil {
		w.T.Fatal(err)
	}
	b, err := json.Marshal(membership.Removal{Node: h.Name, Key: h.Identity().KeySum()})
	if err != nil {
		w.T.Fatal(err)
	}
	return peer.Verdict{Statement: b, Sigs: [][]byte{ca.Sign(membership.RemovalKind, b)}}
}

// removalSaved returns what the disk of h tells of its removal; "" = it was not removed.
func removalSaved(h *testcluster.Host) string {
	x, err := membership.ReadRemoval(h.Config)
	if err != nil || x == nil {
		return ""
	}
	return x.Text("home")
}

// TestRemovedMaster: a master that was cut off from a paused cluster runs without a deadline. It was
// removed meanwhile, and ends when it hears of that.
func TestRemovedMaster(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3 v4", func(t *testing.T, w *testcluster.World) {
		w.AcceptLostWrites() // those of the pause
		w.Found()
		n1, n2 := w.Host("n1"), w.Host("n2")
		w.Steady("n1", 1)
		w.Enrolled(4)
		if _, err := n2.Order(api.Order{Verb: api.VerbPause}); err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "n1 knows of the pause", func() bool { return n1.LeaseEnd() > 1<<60 })
		w.Isolate(n1, true)
		w.Missed("n1")
		w.Until(time.Minute, "n1 is removed", func() bool {
			_, err := n2.Order(api.Order{Verb: api.VerbRemove, To: "n1", Why: "sold"})
			return err == nil || n2.Roster().WasRemoved("n1")
		})
		time.Sleep(time.Minute)
		if w.Master() != "n1" {
			t.Fatal("n1 does not go on: this proves nothing")
		}
		w.Isolate(n1, false)
		w.Until(time.Minute, "n1 has heard of it", func() bool { return removalTold(n1) != "" })
		w.Until(time.Minute, "n1 has ended its control plane", func() bool { return w.Master() == "" })
		w.Until(time.Minute, "n1 has no lease", func() bool { return n1.LeaseEnd() == 0 })
	})
}
