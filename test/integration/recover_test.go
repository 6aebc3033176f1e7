package integration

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
	"relevo.dev/relevo/test/testcluster"
)

// recoverWithout has a person say on h that hosts are lost for good.
func recoverWithout(h *testcluster.Host, lost string) {
	h.World.T.Helper()
	h.World.Tell("%s is to go on without %s", h.Name, lost)
	d, err := h.Order(api.Order{Verb: api.VerbRecover, To: lost})
	if err != nil {
		h.World.T.Fatal(err)
	}
	h.World.Tell("%s", d.Text)
}

// recoverable waits until h may go on alone, and returns the plan.
func recoverable(h *testcluster.Host) (p api.Plan) {
	h.World.T.Helper()
	h.World.Until(10*time.Minute, h.Name+" may go on alone", func() bool {
		d, err := h.Order(api.Order{Verb: api.VerbRecover, DryRun: true})
		if err != nil {
			h.World.T.Fatal(err)
		}
		p = *d.Plan
		return p.Possible
	})
	return p
}

// TestRecoverTwo: of two boards the one that votes, the master, is lost for good. A person has the other
// go on. Then the old one is switched on after all: it does not serve, and becomes the standby.
func TestRecoverTwo(t *testing.T) {
	testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		n1.Adopt(100)
		w.Start()
		w.Until(2*time.Minute, "n1 is the master, and n2 has the CA's key", func() bool { return n1.Phase() == lease.Master && n2.HasCA() })
		w.Enrolled(2)
		rev, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "n2 has it", func() bool { return n2.CopyRevision() >= rev })
		if n2.IsVoter("n2") {
			t.Fatal("n2 votes: this proves nothing")
		}
		n1.Crash()
		p := recoverable(n2)
		if !slices.Equal(p.Lost, []string{"n1"}) || p.From != "n1" || p.To != "n2" {
			t.Errorf("the plan: %+v", p)
		}
		recoverWithout(n2, "n1")
		w.Until(time.Minute, "n2 serves", func() bool { return w.Master() == "n2" && n2.Phase() == lease.Master })
		if got := n2.Data(); !slices.Contains(got.Rows, rev) {
			t.Errorf("n2 serves %v, without %d", got, rev)
		}
		s := n2.State()
		if h := s.History[len(s.History)-1]; h.Holder != "n2" || h.Previous != "n1" || !strings.Contains(h.Reason, "stayed off") || h.By != "ann@n2" {
			t.Errorf("the history: %+v", h)
		}

		n1.OldCard = true // it restarts its agent
		n1.Boot()
		w.Isolate(n1, true) // the switch boots more slowly than the board
		time.Sleep(4 * time.Second)
		w.Isolate(n1, false)
		w.Until(2*time.Minute, "n1 is a standby", func() bool { return n1.CopyRevision() >= n2.Data().Last() && n1.Phase() == lease.Standby })
		time.Sleep(5 * time.Minute)
		if w.Master() != "n2" || n2.Term() != s.Term {
			t.Errorf("the master is %q in term %d", w.Master(), n2.Term())
		}
	})
}

// TestRecoverOlderCopy: a second master is lost before the last standby has followed it. That standby's copy of
// the term before is whole, so it is offered, with a warning.
func TestRecoverOlderCopy(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n1, n2, n3 := w.Host("n1"), w.Host("n2"), w.Host("n3")
		rev, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "n3 has the write and the CA's key", func() bool { return n3.CopyRevision() >= rev && n3.HasCA() })
		n3.FreezeCopy()
		time.Sleep(time.Minute) // n3 falls behind, so that n2 is chosen
		n1.Crash()
		w.Follows("n1", 2)
		w.Until(time.Minute, "n3 knows that n2 serves", func() bool { return n3.State().Served == 2 })
		n2.Crash()
		p := recoverable(n3)
		if !slices.ContainsFunc(p.Checks, func(f api.Finding) bool {
			return f.Check == "data" && f.Result == api.FindingWarning && strings.Contains(f.What, "never followed the master of term 2")
		}) {
			t.Errorf("the plan does not warn of the loss of term 2: %+v", p.Checks)
		}
		recoverWithout(n3, "n1,n2")
		w.Until(time.Minute, "n3 serves", func() bool { return w.Master() == "n3" && n3.Phase() == lease.Master })
		if got := n3.Data(); !slices.Contains(got.Rows, rev) || got.Last() <= n2.Data().Last() {
			t.Errorf("n3 serves %v, want %d in it and revisions above n2's %v", got, rev, n2.Data())
		}
	})
}

// TestRecoverWrongly: only a cable was out, and two people were wrong: one had n2 go on without n1 and remove it, the
// other removed n2 on n1. There are two masters until the cable is back. Then the one with the older term
// ends within seconds, and the other is not disturbed.
func TestRecoverWrongly(t *testing.T) {
	testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		n1.Adopt(100)
		w.Start()
		w.Until(2*time.Minute, "n1 is the master, and n2 has the CA's key", func() bool { return n1.Phase() == lease.Master && n2.HasCA() && n2.CopyRevision() > 0 })
		w.Enrolled(2)
		w.Isolate(n1, true)
		recoverable(n2)
		w.MayOverlap = true
		recoverWithout(n2, "n1")
		w.Until(time.Minute, "both serve", func() bool { return n1.Serving() && n2.Phase() == lease.Master })
		for h, other := range map[*testcluster.Host]string{n1: "n2", n2: "n1"} {
			if _, err := h.Order(api.Order{Verb: api.VerbRemove, To: other}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute)
		for _, x := range []struct {
			h, by *testcluster.Host
			stays bool
		}{{n1, n2, false}, {n2, n1, true}} {
			r, err := x.h.Agent.Membership.VerifyRemoval(x.by.Agent.Membership.Verdict(x.h.Name, x.h.Identity().KeySum()))
			if err != nil || x.h.Agent.Membership.WinsMutualRemoval(x.by.Name, r) != x.stays {
				t.Errorf("%s, removed by %s, stays: not %v; %+v, %v", x.h.Name, x.by.Name, x.stays, r, err)
			}
			// Two that went on alone have the same term: then one of them alone stays.
			if r.Term = x.h.Term(); x.h.Agent.Membership.WinsMutualRemoval(x.by.Name, r) != (x.h == n1) {
				t.Errorf("%s, removed by %s in its own term, stays: not %v", x.h.Name, x.by.Name, x.h == n1)
			}
		}
		w.Isolate(n1, false)
		w.Until(20*time.Second, "n1 has stopped", func() bool { return !n1.Serving() })
		w.Until(time.Minute, "n1 says that it was removed", func() bool { return removalTold(n1) != "" })
		time.Sleep(5 * time.Minute)
		if n1.Serving() || !n2.Serving() || n2.WasRemoved() {
			t.Errorf("n1 serves: %v, n2 serves: %v, and is removed: %v", n1.Serving(), n2.Serving(), n2.WasRemoved())
		}
	})
}

// TestRecoverThree: two of three voters are lost for good, the master among them. A member without a
// vote follows the one that is left, without an order of its own. The two are switched on again together, and
// are a quorum by what they know: they hear that they were removed before they serve.
func TestRecoverThree(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		n1, n2, v3, m4 := w.Host("n1"), w.Host("n2"), w.Host("v3"), w.Host("m4")
		w.Enrolled(4)
		w.Keyed()
		for _, h := range []*testcluster.Host{n2, m4} {
			if _, err := h.Order(api.Order{Verb: api.VerbRecover, To: "n1"}); err == nil {
				t.Errorf("%s goes on alone, and no host is lost", h.Name)
			}
		}
		n1.Crash()
		v3.Crash()
		time.Sleep(time.Minute) // with two of four missing, gossip takes longer
		recoverRefused(n2, "n1,v3", "wait: a host that reboots")
		recoverable(n2)
		recoverRefused(n2, "n1", "the missing voters are n1,v3, but the order names n1")
		recoverRefused(m4, "n1,v3", "run this on a candidate")
		recoverWithout(n2, "n1,v3")
		w.Until(time.Minute, "n2 serves", func() bool { return w.Master() == "n2" && n2.Phase() == lease.Master })
		w.Until(2*time.Minute, "m4 follows", func() bool {
			s, err := m4.Ask().Status(t.Context())
			return err == nil && s.Master != nil && s.Master.Node == "n2" && s.Quorum.Leader == "n2" && m4.Roster().WasRemoved("n1") && m4.Roster().WasRemoved("v3")
		})
		n1.Boot()
		v3.Boot()
		for _, h := range []*testcluster.Host{n1, v3} {
			w.Until(time.Minute, h.Name+" says that it was removed", func() bool { return removalTold(h) != "" })
		}
		for _, h := range []*testcluster.Host{n1, v3} { // each is a member again after joining
			h.Shutdown()
			h.JoinAndBoot(w.Token("n2", api.TokenSpec{Server: h == n1}), "n2")
		}
		w.Until(3*time.Minute, "three vote again, and n2 may be lost", func() bool {
			j, err := n2.Agent.Mastership.Forecast(t.Context())
			return err == nil && j.Possible && w.Master() == "n2"
		})
	})
}

// TestRecoverAfterRestart: the voters are lost, and the agent that is left starts anew. It must not take
// itself for the last master because it was one before, and does not know yet what was agreed on since.
func TestRecoverAfterRestart(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
		w.Keyed()
		for i, to := range []string{"n2", "n1"} {
			if _, err := n1.Order(api.Order{Verb: api.VerbSwitchover, To: to}); err != nil {
				t.Fatal(err)
			}
			w.Steady(to, uint64(i)+2)
		}
		rev, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "n2 has it", func() bool { return n2.CopyRevision() >= rev })
		n2.Shutdown()
		n1.Crash()
		v3.Crash()
		n2.Boot()
		p := recoverable(n2)
		i := slices.IndexFunc(p.Checks, func(f api.Finding) bool { return f.Check == "data" })
		if i < 0 || strings.Contains(p.Checks[i].What, "nothing is lost") || !strings.Contains(p.Checks[i].What, "its age is not known") {
			t.Errorf("the plan: %+v", p)
		}
		s, err := n2.Ask().Status(t.Context())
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
func recoverRefused(h *testcluster.Host, lost, why string) {
	h.World.T.Helper()
	_, err := h.Order(api.Order{Verb: api.VerbRecover, To: lost})
	d, err2 := h.Order(api.Order{Verb: api.VerbRecover, DryRun: true})
	if err == nil || err2 != nil {
		h.World.T.Fatalf("%s goes on without %s: %v, %v", h.Name, lost, err, err2)
	}
	said := err.Error()
	for _, c := range d.Plan.Checks {
		said += "; " + c.What + "; " + c.Do
	}
	if !strings.Contains(said, why) {
		h.World.T.Errorf("refused, but not because of %q: %s", why, said)
	}
}

// listen accepts connections at an address until end is called.
func listen(w *testcluster.World, addr string) (end func()) {
	w.T.Helper()
	l, err := w.Net.Listen(addr)
	if err != nil {
		w.T.Fatal(err)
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

// TestRecoverRefused: one of two boards is lost. The other has lost the CA's
// key, and does not know how old its copy is. With the key from a backup it may go on, as soon as nothing
// answers that may be the master.
func TestRecoverRefused(t *testing.T) {
	testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		for _, h := range w.Hosts {
			h.Config.Candidate.VIP = &config.VIP{Address: netip.MustParsePrefix("10.0.0.250/24"), Port: 6443}
		}
		n1.Adopt(100)
		w.Start()
		w.Until(30*time.Second, "n2 has a replica", func() bool { return n1.Phase() == lease.Master && n2.CopyRevision() > 0 })
		w.Enrolled(2)
		n1.Crash()
		n2.Crash()
		if err := peer.DropAuthority(n2.Config.Peer.PKIDir); err != nil {
			t.Fatal(err)
		}
		n2.Boot()
		time.Sleep(ops.MinAbsence + time.Minute)
		recoverRefused(n2, "n1", "does not have the key of the cluster's CA")
		b, err := os.ReadFile(filepath.Join(n1.Config.Peer.PKIDir, peer.CAKeyFile))
		if err == nil {
			err = os.WriteFile(filepath.Join(n2.Config.Peer.PKIDir, peer.CAKeyFile), b, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, at := range []string{"10.0.0.1:7947", "10.0.0.1:6443", "10.0.0.250:6443"} {
			end := listen(w, at)
			recoverRefused(n2, "n1", "answers at "+at)
			end()
		}
		p := recoverable(n2)
		if c := p.Checks[len(p.Checks)-1]; c.Check != "data" || !strings.Contains(c.What, "its age is not known") {
			t.Errorf("the plan says of the copy: %+v", c)
		}
		recoverWithout(n2, "n1")
		w.Until(time.Minute, "n2 serves", func() bool { return w.Master() == "n2" && n2.Phase() == lease.Master })
	})
}

// withVotelessCandidate runs a test in which n1, v2 and v3 vote. n4 boots later, since it would get the vote of a host
// that gossip finds late.
func withVotelessCandidate(t *testing.T, f func(t *testing.T, w *testcluster.World)) {
	testcluster.Run(t, "n1 v2+ v3 n4", func(t *testing.T, w *testcluster.World) {
		w.Host("n1").Adopt(100)
		for _, h := range w.Hosts[:3] {
			h.Boot()
		}
		w.Voteless().Boot()
		w.Steady("n1", 1)
		f(t, w)
	})
}

// TestRecoverVoter: the last voter cannot be the master. It goes on all the same, and a person has the
// remaining candidate promoted.
func TestRecoverVoter(t *testing.T) {
	withVotelessCandidate(t, func(t *testing.T, w *testcluster.World) {
		n1, v2, v3, n4 := w.Host("n1"), w.Host("v2"), w.Host("v3"), w.Host("n4")
		w.Enrolled(4)
		w.Keyed()
		if n4.IsVoter("n4") {
			t.Fatal("n4 votes: this proves nothing")
		}
		n1.Crash()
		v3.Crash()
		time.Sleep(ops.MinAbsence + time.Minute)
		p := recoverable(v2)
		if c := p.Checks[len(p.Checks)-1]; p.To != "" || c.Do != "then promote n4 with `sudo relevo failover n4 --force`" {
			t.Errorf("v2 cannot be the master, and the plan is %+v", p)
		}
		recoverWithout(v2, "n1,v3")
		w.Until(2*time.Minute, "n4 is promoted", func() bool {
			_, err := v2.Order(api.Order{Verb: api.VerbFailover, To: "n4", Force: true})
			return err == nil || w.Master() == "n4"
		})
		w.Until(2*time.Minute, "n4 serves", func() bool { return w.Master() == "n4" && n4.Phase() == lease.Master })
		if got := n4.Data().Rows; !slices.Contains(got, 100) {
			t.Errorf("n4 serves %v", got)
		}
	})
}

// TestRecoverPaused: a paused master runs without a deadline. So it has to be among the lost hosts, even
// if it has no vote.
func TestRecoverPaused(t *testing.T) {
	withVotelessCandidate(t, func(t *testing.T, w *testcluster.World) {
		n1, n4 := w.Host("n1"), w.Host("n4")
		w.Enrolled(4)
		w.Keyed()
		w.Until(2*time.Minute, "n4 is the master", func() bool {
			_, _ = n1.Order(api.Order{Verb: api.VerbStepDown, To: "n4"})
			return w.Master() == "n4" && n4.Phase() == lease.Master
		})
		if _, err := n1.Order(api.Order{Verb: api.VerbPause}); err != nil {
			t.Fatal(err)
		}
		if n1.IsVoter("n4") {
			t.Fatal("n4 votes: this proves nothing")
		}
		w.Until(time.Minute, "n1 knows of the pause", func() bool { return n1.State().Pause.Phase != "" })
		w.Isolate(n4, true)
		w.Host("v2").Crash()
		w.Host("v3").Crash()
		if p := recoverable(n1); !slices.Equal(p.Lost, []string{"n4", "v2", "v3"}) {
			t.Errorf("lost are %v", p.Lost)
		}
	})
}
