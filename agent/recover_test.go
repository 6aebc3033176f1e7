package agent

import (
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/ops"
)

// recoverWithout has a person say on h that hosts are lost for good. The agent ends, and is started again as
// by systemd.
func (h *testHost) recoverWithout(lost string) {
	h.w.t.Helper()
	h.w.tell("%s is to go on without %s", h.name, lost)
	d, err := h.order(api.Order{Verb: api.VerbRecover, To: lost})
	if err != nil {
		h.w.t.Fatal(err)
	}
	h.w.tell("%s", d.Text)
	if err := <-h.done; err != nil {
		h.w.t.Fatalf("the agent of %s ended with: %v", h.name, err)
	}
	h.done <- nil
	h.shutdown()
	h.boot()
}

// recoverable waits until h may go on alone, and returns the plan.
func (h *testHost) recoverable() (p api.Plan) {
	h.w.t.Helper()
	h.w.until(10*time.Minute, h.name+" may go on alone", func() bool {
		d, err := h.order(api.Order{Verb: api.VerbRecover, DryRun: true})
		if err != nil {
			h.w.t.Fatal(err)
		}
		p = *d.Plan
		return p.Possible
	})
	return p
}

// TestWholeRecoverTwo: of two boards the one that votes, the master, is lost for good. A person has the other
// go on. Then the old one is switched on after all: it stops before it serves, and says why.
func TestWholeRecoverTwo(t *testing.T) {
	whole(t, "n1 n2", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		n1.adopt(100)
		w.start()
		w.until(2*time.Minute, "n1 is the master, and n2 has the CA's key", func() bool { return n1.phase() == lease.Master && n2.hasCA() })
		w.enrolled(2)
		rev, err := n1.write()
		if err != nil {
			t.Fatal(err)
		}
		w.until(time.Minute, "n2 has it", func() bool { return n2.copyRevision() >= rev })
		if n2.isVoter("n2") {
			t.Fatal("n2 votes: this proves nothing")
		}
		n1.crash()
		p := n2.recoverable()
		if !slices.Equal(p.Lost, []string{"n1"}) || p.From != "n1" || p.To != "n2" {
			t.Errorf("the plan: %+v", p)
		}
		n2.recoverWithout("n1")
		w.until(time.Minute, "n2 serves", func() bool { return w.master() == "n2" && n2.phase() == lease.Master })
		if got := n2.data(); !slices.Contains(got.Rows, rev) {
			t.Errorf("n2 serves %v, without %d", got, rev)
		}
		s := n2.state()
		if h := s.History[len(s.History)-1]; h.Holder != "n2" || h.Previous != "n1" || !strings.Contains(h.Reason, "lost for good") || h.By != "ann@n2" {
			t.Errorf("the history: %+v", h)
		}

		n1.boot()
		w.isolate(n1, true) // the switch boots more slowly than the board
		time.Sleep(4 * time.Second)
		w.isolate(n1, false)
		w.until(time.Minute, "n1 says that it was removed", func() bool { return n1.removalTold() != "" })
		time.Sleep(5 * time.Minute)
		if w.master() != "n2" || n2.term() != s.Term {
			t.Errorf("the master is %q in term %d", w.master(), n2.term())
		}
		n1.shutdown()
		n1.joinAndBoot(w.token("n2", api.TokenSpec{}), "n2")
		w.until(2*time.Minute, "n1 is a standby", func() bool { return n1.copyRevision() >= n2.data().last() && n1.phase() == lease.Standby })
	})
}

// TestWholeRecoverOlderCopy: a second master is lost before the last standby has followed it. That standby's copy of
// the term before is whole, so it is offered, with a warning.
func TestWholeRecoverOlderCopy(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		n1, n2, n3 := w.host("n1"), w.host("n2"), w.host("n3")
		rev, err := n1.write()
		if err != nil {
			t.Fatal(err)
		}
		w.until(time.Minute, "n3 has the write and the CA's key", func() bool { return n3.copyRevision() >= rev && n3.hasCA() })
		n3.freezeCopy()
		time.Sleep(time.Minute) // n3 falls behind, so that n2 is chosen
		n1.crash()
		w.follows("n1", 2)
		w.until(time.Minute, "n3 knows that n2 serves", func() bool { return n3.state().Served == 2 })
		n2.crash()
		p := n3.recoverable()
		if !slices.ContainsFunc(p.Checks, func(f api.Finding) bool {
			return f.Check == "data" && f.Result == api.FindingWarning && strings.Contains(f.What, "never followed the master of term 2")
		}) {
			t.Errorf("the plan does not warn of the loss of term 2: %+v", p.Checks)
		}
		n3.recoverWithout("n1,n2")
		w.until(time.Minute, "n3 serves", func() bool { return w.master() == "n3" && n3.phase() == lease.Master })
		if got := n3.data(); !slices.Contains(got.Rows, rev) || got.last() <= n2.data().last() {
			t.Errorf("n3 serves %v, want %d in it and revisions above n2's %v", got, rev, n2.data())
		}
	})
}

// TestWholeRecoverWrongly: only a cable was out, and two people were wrong: one had n2 go on without n1, the
// other removed n2 on n1. There are two masters until the cable is back. Then the one with the older term
// ends within seconds, and the other is not disturbed.
func TestWholeRecoverWrongly(t *testing.T) {
	whole(t, "n1 n2", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		n1.adopt(100)
		w.start()
		w.until(2*time.Minute, "n1 is the master, and n2 has the CA's key", func() bool { return n1.phase() == lease.Master && n2.hasCA() && n2.copyRevision() > 0 })
		w.enrolled(2)
		w.isolate(n1, true)
		n2.recoverable()
		w.mayOverlap = true
		n2.recoverWithout("n1")
		w.until(time.Minute, "both serve", func() bool { return n1.serving() && n2.phase() == lease.Master })
		if _, err := n1.order(api.Order{Verb: api.VerbRemove, To: "n2"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		for _, x := range []struct {
			h, by *testHost
			stays bool
		}{{n1, n2, false}, {n2, n1, true}} {
			r, err := x.h.agent.membership.VerifyRemoval(x.by.agent.membership.Verdict(x.h.name, x.h.identity().KeySum()))
			if err != nil || x.h.agent.membership.WinsMutualRemoval(x.by.name, r) != x.stays {
				t.Errorf("%s, removed by %s, stays: not %v; %+v, %v", x.h.name, x.by.name, x.stays, r, err)
			}
			// Two that went on alone have the same term: then one of them alone stays.
			if r.Term = x.h.term(); x.h.agent.membership.WinsMutualRemoval(x.by.name, r) != (x.h == n1) {
				t.Errorf("%s, removed by %s in its own term, stays: not %v", x.h.name, x.by.name, x.h == n1)
			}
		}
		w.isolate(n1, false)
		w.until(20*time.Second, "n1 has stopped", func() bool { return !n1.serving() })
		w.until(time.Minute, "n1 says that it was removed", func() bool { return n1.removalTold() != "" })
		time.Sleep(5 * time.Minute)
		if n1.serving() || !n2.serving() || n2.wasRemoved() {
			t.Errorf("n1 serves: %v, n2 serves: %v, and is removed: %v", n1.serving(), n2.serving(), n2.wasRemoved())
		}
	})
}

// TestWholeRecoverThree: two of three voters are lost for good, the master among them. A member without a
// vote follows the one that is left, without an order of its own. The two are switched on again together, and
// are a quorum by what they know: they hear that they were removed before they serve.
func TestWholeRecoverThree(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		n1, n2, v3, m4 := w.host("n1"), w.host("n2"), w.host("v3"), w.host("m4")
		w.enrolled(4)
		w.keyed(3)
		for _, h := range []*testHost{n2, m4} {
			if _, err := h.order(api.Order{Verb: api.VerbRecover, To: "n1"}); err == nil {
				t.Errorf("%s goes on alone, and no host is lost", h.name)
			}
		}
		n1.crash()
		v3.crash()
		time.Sleep(time.Minute) // with two of four missing, gossip takes longer
		n2.recoverRefused("n1,v3", "wait: a host that reboots")
		n2.recoverable()
		n2.recoverRefused("n1", "the missing voters are n1,v3, but the order names n1")
		m4.recoverRefused("n1,v3", "run this on a candidate")
		n2.recoverWithout("n1,v3")
		w.until(time.Minute, "n2 serves", func() bool { return w.master() == "n2" && n2.phase() == lease.Master })
		w.until(2*time.Minute, "m4 follows", func() bool {
			s, err := m4.ask().Status(t.Context())
			return err == nil && s.Master != nil && s.Master.Node == "n2" && s.Quorum.Leader == "n2" && m4.roster().WasRemoved("n1") && m4.roster().WasRemoved("v3")
		})
		n1.boot()
		v3.boot()
		for _, h := range []*testHost{n1, v3} {
			w.until(time.Minute, h.name+" says that it was removed", func() bool { return h.removalTold() != "" })
		}
		for _, h := range []*testHost{n1, v3} { // each is a member again after joining
			h.shutdown()
			h.joinAndBoot(w.token("n2", api.TokenSpec{}), "n2")
		}
		w.until(3*time.Minute, "three vote again, and n2 may be lost", func() bool {
			j, err := n2.agent.mastership.Forecast(t.Context())
			return err == nil && j.Possible && w.master() == "n2"
		})
	})
}

// TestWholeRecoverAfterRestart: the voters are lost, and the agent that is left starts anew. It must not take
// itself for the last master because it was one before, and does not know yet what was agreed on since.
func TestWholeRecoverAfterRestart(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2, v3 := w.host("n1"), w.host("n2"), w.host("v3")
		w.keyed(3)
		for i, to := range []string{"n2", "n1"} {
			if _, err := n1.order(api.Order{Verb: api.VerbSwitchover, To: to}); err != nil {
				t.Fatal(err)
			}
			w.steady(to, uint64(i)+2)
		}
		rev, err := n1.write()
		if err != nil {
			t.Fatal(err)
		}
		w.until(time.Minute, "n2 has it", func() bool { return n2.copyRevision() >= rev })
		n2.shutdown()
		n1.crash()
		v3.crash()
		n2.boot()
		p := n2.recoverable()
		i := slices.IndexFunc(p.Checks, func(f api.Finding) bool { return f.Check == "data" })
		if i < 0 || strings.Contains(p.Checks[i].What, "nothing is lost") || !strings.Contains(p.Checks[i].What, "its age is not known") {
			t.Errorf("the plan: %+v", p)
		}
		s, err := n2.ask().Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range s.Problems {
			if strings.Contains(p.Why, "complete 0s ago") || strings.Contains(p.Why, "n2 has all the data") {
				t.Errorf("status says: %+v", p)
			}
		}
	})
}

// recoverRefused fails the test unless h may not go on without the hosts in lost, for the reason why.
func (h *testHost) recoverRefused(lost, why string) {
	h.w.t.Helper()
	_, err := h.order(api.Order{Verb: api.VerbRecover, To: lost})
	d, err2 := h.order(api.Order{Verb: api.VerbRecover, DryRun: true})
	if err == nil || err2 != nil {
		h.w.t.Fatalf("%s goes on without %s: %v, %v", h.name, lost, err, err2)
	}
	said := err.Error()
	for _, c := range d.Plan.Checks {
		said += "; " + c.What + "; " + c.Do
	}
	if !strings.Contains(said, why) {
		h.w.t.Errorf("refused, but not because of %q: %s", why, said)
	}
}

// listen accepts connections at an address until end is called.
func (w *world) listen(addr string) (end func()) {
	w.t.Helper()
	l, err := w.net.Listen(addr)
	if err != nil {
		w.t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			c.Close()
		}
	}()
	return func() {
		l.Close()
		<-done
	}
}

// TestWholeRecoverRefused: one of two boards is lost. The other has lost the CA's
// key, and does not know how old its copy is. With the key from a backup it may go on, as soon as nothing
// answers that may be the master.
func TestWholeRecoverRefused(t *testing.T) {
	whole(t, "n1 n2", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		for _, h := range w.hosts {
			h.cfg.Candidate.VIP = &config.VIP{Address: netip.MustParsePrefix("10.0.0.250/24"), Port: 6443}
		}
		n1.adopt(100)
		w.start()
		w.until(30*time.Second, "n2 has a replica", func() bool { return n1.phase() == lease.Master && n2.copyRevision() > 0 })
		w.enrolled(2)
		n1.crash()
		n2.crash()
		if err := peer.DropAuthority(n2.cfg.Peer.PKIDir); err != nil {
			t.Fatal(err)
		}
		n2.boot()
		time.Sleep(ops.MissedFor + time.Minute)
		n2.recoverRefused("n1", "does not have the key of the cluster's CA")
		b, err := os.ReadFile(filepath.Join(n1.cfg.Peer.PKIDir, peer.CAKeyFile))
		if err == nil {
			err = os.WriteFile(filepath.Join(n2.cfg.Peer.PKIDir, peer.CAKeyFile), b, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, at := range []string{"10.0.0.1:7947", "10.0.0.1:6443", "10.0.0.250:6443"} {
			end := w.listen(at)
			n2.recoverRefused("n1", "answers at "+at)
			end()
		}
		p := n2.recoverable()
		if c := p.Checks[len(p.Checks)-1]; c.Check != "data" || !strings.Contains(c.What, "its age is not known") {
			t.Errorf("the plan says of the copy: %+v", c)
		}
		n2.recoverWithout("n1")
		w.until(time.Minute, "n2 serves", func() bool { return w.master() == "n2" && n2.phase() == lease.Master })
	})
}

// TestWholeRecoverVoter: the last voter cannot be the master. It goes on all the same, and a person has the
// remaining candidate promoted.
func TestWholeRecoverVoter(t *testing.T) {
	founded(t, "n1 v2 v3 n4", func(t *testing.T, w *world) {
		n1, v2, v3, n4 := w.host("n1"), w.host("v2"), w.host("v3"), w.host("n4")
		w.enrolled(4)
		w.keyed(3)
		if n4.isVoter("n4") {
			t.Fatal("n4 votes: this proves nothing")
		}
		n1.crash()
		v3.crash()
		time.Sleep(ops.MissedFor + time.Minute)
		n4.recoverRefused("n1,v3", "type `sudo relevo recover` on v2 instead, which has the key")
		p := v2.recoverable()
		if c := p.Checks[len(p.Checks)-1]; p.To != "" || c.Do != "then promote n4 with `sudo relevo failover n4 --force`" {
			t.Errorf("v2 cannot be the master, and the plan is %+v", p)
		}
		v2.recoverWithout("n1,v3")
		w.until(2*time.Minute, "n4 is promoted", func() bool {
			_, err := v2.order(api.Order{Verb: api.VerbFailover, To: "n4", Force: true})
			return err == nil || w.master() == "n4"
		})
		w.until(2*time.Minute, "n4 serves", func() bool { return w.master() == "n4" && n4.phase() == lease.Master })
		if got := n4.data().Rows; !slices.Contains(got, 100) {
			t.Errorf("n4 serves %v", got)
		}
	})
}

// TestWholeRecoverPaused: a paused master runs without a deadline. So it has to be among the lost hosts, even
// if it has no vote.
func TestWholeRecoverPaused(t *testing.T) {
	founded(t, "n1 v2 v3 n4", func(t *testing.T, w *world) {
		n1, n4 := w.host("n1"), w.host("n4")
		w.enrolled(4)
		w.keyed(3)
		w.until(2*time.Minute, "n4 is the master", func() bool {
			_, _ = n1.order(api.Order{Verb: api.VerbStepDown, To: "n4"})
			return w.master() == "n4" && n4.phase() == lease.Master
		})
		if _, err := n1.order(api.Order{Verb: api.VerbPause}); err != nil {
			t.Fatal(err)
		}
		if n1.isVoter("n4") {
			t.Fatal("n4 votes: this proves nothing")
		}
		w.until(time.Minute, "n1 knows of the pause", func() bool { return n1.state().Pause.Phase != "" })
		w.isolate(n4, true)
		w.host("v2").crash()
		w.host("v3").crash()
		if p := n1.recoverable(); !slices.Equal(p.Lost, []string{"n4", "v2", "v3"}) {
			t.Errorf("lost are %v", p.Lost)
		}
	})
}
