package agent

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
)

// removalTold returns what the agent of a removed host answers, and checks all its answers; "" = it does not
// know yet that it was removed.
func (h *testHost) removalTold() string {
	o := h.agent.removed.Load()
	if o == nil {
		return ""
	}
	s, err := o.Status(h.w.t.Context())
	if err != nil || s.Removed == nil || len(s.Problems) != 1 || s.Problems[0].Severity != api.Critical {
		h.w.t.Fatalf("%+v, %v", s, err)
	}
	d, err := o.Doctor(h.w.t.Context())
	if err != nil || len(d.Findings) != 1 || d.Findings[0].Result != api.FindingWrong || d.Findings[0].What != s.Problems[0].What || d.Findings[0].Do == "" {
		h.w.t.Errorf("the doctor: %+v, %v", d, err)
	}
	for what, ask := range map[string]func() error{
		"history": func() error { _, err := o.History(h.w.t.Context()); return err },
		"explain": func() error { _, err := o.Explain(h.w.t.Context(), 0); return err },
		"boards":  func() error { _, err := o.Health(h.w.t.Context()); return err },
		"order":   func() error { _, err := o.Do(h.w.t.Context(), api.Order{Verb: api.VerbPause}); return err },
	} {
		if err := ask(); err == nil || !strings.Contains(err.Error(), s.Problems[0].What) || !strings.Contains(err.Error(), "relevo join TOKEN") {
			h.w.t.Errorf("%s: %v", what, err)
		}
	}
	if d, err := o.Do(h.w.t.Context(), api.Order{Verb: api.VerbLeave}); err != nil || !strings.Contains(d.Text, "nothing left to leave") {
		h.w.t.Errorf("it leaves with %q, %v", d.Text, err)
	}
	return s.Problems[0].What
}

// TestWholeRemoved: a removed host says who removed it and why, whether it was on at that time or not. It
// still does after a restart, and joins again with a token.
func TestWholeRemoved(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		n1, n2, m4 := w.host("n1"), w.host("n2"), w.host("m4")
		w.steady("n1", 1)
		w.enrolled(4)
		arbiter := w.host(n1.arbiter())
		if _, err := m4.order(api.Order{Verb: api.VerbRemove, To: "n1"}); err == nil || !strings.Contains(err.Error(), "n1 is the master, and it is alive: `relevo switchover`") {
			t.Errorf("removal of the master: %v", err)
		}
		if _, err := m4.order(api.Order{Verb: api.VerbRemove, To: arbiter.name}); err == nil || !strings.Contains(err.Error(), "cannot remove itself") {
			t.Errorf("removal of the arbiter: %v", err)
		}
		m4.crash()
		w.missed("m4")
		for _, name := range []string{"m4", "n2"} {
			if _, err := n1.order(api.Order{Verb: api.VerbRemove, To: name, Force: true, Why: "sold"}); err != nil {
				t.Fatal(err)
			}
		}
		w.until(time.Minute, "no status shows them", func() bool {
			v, err := n1.ask().Members(t.Context())
			s, err2 := n1.ask().Status(t.Context())
			told := slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.What, "m4") || strings.Contains(p.What, "n2") })
			return err == nil && err2 == nil && !told && len(v.Members) == 2 && v.Members[0].Node == "n1" && v.Members[1].Node == "v3"
		})
		liar, _ := foundCluster(t)
		fake := w.signRemoval(n2, filepath.Join(liar, "pki"))
		if x, err := n2.agent.membership.VerifyRemoval(fake); err == nil {
			t.Errorf("a removal signed by another CA counts: %+v", x)
		}
		old := w.signRemoval(n2, n1.cfg.Peer.PKIDir)
		if _, err := n2.agent.membership.VerifyRemoval(old); err != nil {
			t.Errorf("a removal signed by the CA: %v", err)
		}
		// It may, before gossip has missed it.
		w.until(time.Minute, "n2 may come back at once", func() bool { return n1.roster().WasRemoved("n2") })
		tok := w.token("n1", api.TokenSpec{})
		if _, err := n2.join(tok, "n2", "n1"); err != nil {
			t.Errorf("n2 is not let in again: %v", err)
		}
		m4.boot()
		for _, h := range []*testHost{n2, m4} {
			w.until(time.Minute, h.name+" says that it was removed", func() bool { return h.removalTold() != "" })
			if got := h.removalTold(); !strings.Contains(got, "was removed from the cluster home by ann@n1 on 2000-01-01 00:0") || !strings.Contains(got, "(sold)") {
				t.Errorf("%s: %s", h.name, got)
			}
		}
		n2.shutdown() // without an error
		n2.boot()
		if got := n2.removalSaved(); got == "" || n2.port() != nil {
			t.Errorf("after a restart: %q, or it takes part", got)
		}
		time.Sleep(time.Minute)
		n2.shutdown()
		if left, removed := n2.departed(); left || removed != n2.removalSaved() {
			t.Errorf("the disk of n2 says that it left: %v, or was removed: %q", left, removed)
		}
		n2.joinAndBoot(tok, "n1")
		w.until(2*time.Minute, "n2 is a member again", func() bool {
			return n1.hears("n2") && n2.reaches(n1) == nil && n1.reaches(n2) == nil
		})
		w.ready("n1", 1)
		if n2.wasRemoved() {
			t.Error("n2 believes that it was removed")
		}
		if _, removed := n2.departed(); removed != "" {
			t.Errorf("n2 is a member, and %s", removed)
		}
		if x, err := n2.agent.membership.VerifyRemoval(old); err == nil {
			t.Errorf("a removal of its former key counts: %+v", x)
		}
	})
}

// TestWholeRemovedCA: a host is removed while it is off, and the CA is changed twice before it is back. It
// knows no CA that counts now, and says all the same who removed it. It joins again with a token, and so does
// a host that heard of its removal before.
func TestWholeRemovedCA(t *testing.T) {
	founded(t, "n1 n2 v3 v4 m5", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		w.steady("n1", 1)
		w.enrolled(5)
		w.keyed(3)
		was := n1.identity().IssuingCA()
		w.rotateCA(api.Order{}) // puts the CA into the roster
		w.oneCA(was, w.hosts...)
		gone := []*testHost{w.host("n2"), w.host("m5")}
		var rest []*testHost
		for _, h := range w.hosts {
			if !slices.Contains(gone, h) {
				rest = append(rest, h)
			}
		}
		off, told := gone[0], gone[1]
		off.crash()
		w.missed(off.name)
		for _, h := range gone {
			w.until(time.Minute, h.name+" is removed", func() bool {
				_, err := n1.order(api.Order{Verb: api.VerbRemove, To: h.name, Why: "sold", Force: h == told})
				return err == nil || n1.roster().WasRemoved(h.name)
			})
		}
		w.until(15*time.Second, told.name+" is told", func() bool { return told.removalTold() != "" })
		knew := n1.identity().IssuingCA()
		for range 2 {
			former := n1.identity().IssuingCA()
			w.rotateCA(api.Order{})
			w.oneCA(former, rest...)
		}
		for _, h := range gone {
			if h == off {
				h.boot()
			}
			if cas, _, _ := h.authorities(); len(cas) != 1 || cas[0] != knew {
				t.Fatalf("%s knows %v: this proves nothing", h.name, cas)
			}
			w.until(time.Minute, h.name+" says that it was removed", func() bool { return h.removalTold() != "" })
			if got := h.removalTold(); !strings.Contains(got, "was removed from the cluster home by ann@n1 on 2000-01-01 00:") || !strings.Contains(got, "(sold)") {
				t.Errorf("%s: %s", h.name, got)
			}
			h.shutdown()
			if h.removalSaved() == "" {
				t.Errorf("%s has forgotten it over a restart", h.name)
			}
			h.joinAndBoot(w.token("n1", api.TokenSpec{}), "n1")
		}
		w.enrolled(5)
		w.until(2*time.Minute, "they are members again", func() bool {
			for _, h := range gone {
				if !n1.hears(h.name) || h.reaches(n1) != nil || n1.reaches(h) != nil {
					return false
				}
			}
			return true
		})
		w.ready("n1", 1)
		for _, h := range w.hosts {
			cas, keys, by := h.authorities()
			if len(cas) != 1 || by != cas[0] || len(keys) > 1 {
				t.Errorf("%s believes %v, has the keys of %v and a certificate by %s", h.name, cas, keys, by)
			}
		}
		// A host does not adopt a roster with CAs that it cannot know, as its own old raft log may hold it.
		foreign, _ := foundCluster(t)
		ca, err := peer.LoadAuthority(filepath.Join(foreign, "pki"))
		if err != nil {
			t.Fatal(err)
		}
		old := n1.state().Trust
		old.Version, old.CA.Certs = old.Version+1, [][]byte{ca.Certificate().Raw}
		if err := gone[0].agent.trust.ApplyTrust(old); err != nil || gone[0].roster().Version == old.Version {
			t.Errorf("a host trusts no member any more: %v", err)
		}
		w.undisturbed()
	})
}

// TestWholeRefusalNotConfirmed: a member hangs up on n1, as if n1 was removed, and is off afterwards. The
// others tell n1 that it was not removed, so it stops asking.
func TestWholeRefusalNotConfirmed(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		n1, m4 := w.host("n1"), w.host("m4")
		w.steady("n1", 1)
		w.enrolled(4)
		m4.crash()
		l, err := w.net.Listen(m4.ip + ":7947")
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
		if err := n1.reaches(m4); err == nil {
			t.Error("m4 is there")
		}
		l.Close()
		<-done
		if by, refused := n1.port().Refusing(); !refused || by != "m4" {
			t.Fatalf("refused by %q, %v: this proves nothing", by, refused)
		}
		w.until(2*membership.RefusalCheckInterval, "another member has told n1 that it was not removed", func() bool { _, refused := n1.port().Refusing(); return !refused })
		if n1.wasRemoved() {
			t.Error("n1 believes that it was removed")
		}
		w.ready("n1", 1)
	})
}

// signRemoval makes the statement that h was removed, signed by the CA in the folder pki.
func (w *world) signRemoval(h *testHost, pki string) peer.Verdict {
	w.t.Helper()
	ca, err := peer.LoadAuthority(pki)
	if err != nil {
		w.t.Fatal(err)
	}
	b, err := json.Marshal(membership.Removal{Node: h.name, Key: h.identity().KeySum()})
	if err != nil {
		w.t.Fatal(err)
	}
	return peer.Verdict{Statement: b, Sigs: [][]byte{ca.Sign(membership.RemovalKind, b)}}
}

// removalSaved returns what the disk of h tells of its removal; "" = it was not removed.
func (h *testHost) removalSaved() string {
	x, err := membership.ReadRemoval(h.cfg)
	if err != nil || x == nil {
		return ""
	}
	return x.Text("home")
}

// TestWholeRemovedMaster: a master that was cut off from a paused cluster runs without a deadline. It was
// removed meanwhile, and ends when it hears of that.
func TestWholeRemovedMaster(t *testing.T) {
	founded(t, "n1 n2 v3 v4", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		w.steady("n1", 1)
		w.enrolled(4)
		if _, err := n2.order(api.Order{Verb: api.VerbPause}); err != nil {
			t.Fatal(err)
		}
		w.until(time.Minute, "n1 knows of the pause", func() bool { return n1.leaseEnd() > 1<<60 })
		w.isolate(n1, true)
		w.missed("n1")
		w.until(time.Minute, "n1 is removed", func() bool {
			_, err := n2.order(api.Order{Verb: api.VerbRemove, To: "n1", Why: "sold"})
			return err == nil || n2.roster().WasRemoved("n1")
		})
		time.Sleep(time.Minute)
		if w.master() != "n1" {
			t.Fatal("n1 does not go on: this proves nothing")
		}
		w.isolate(n1, false)
		w.until(time.Minute, "n1 has heard of it", func() bool { return n1.removalTold() != "" })
		w.until(time.Minute, "n1 has ended its control plane", func() bool { return w.master() == "" })
		w.until(time.Minute, "n1 has no lease", func() bool { return n1.leaseEnd() == 0 })
	})
}
