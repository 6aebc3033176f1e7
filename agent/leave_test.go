package agent

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/agent/membership/trust"
)

// departed returns how the host left the cluster, as the command line finds it on the disk.
func (h *testHost) departed() (left bool, removed string) {
	was, _ := peer.Earlier(h.cfg.Peer.PKIDir, h.cfg.Gossip.KeyFile)
	return membership.Left(h.cfg.DataDir, was)
}

// TestWholeLeave: a host that leaves is replaced as a voter and stays away, also after a restart. It says so,
// and how it joins again. Its name is free at once.
func TestWholeLeave(t *testing.T) {
	founded(t, "n1 n2 v3 v4", func(t *testing.T, w *world) {
		w.steady("n1", 1)
		w.enrolled(4)
		w.keyed(3)
		var gone *testHost
		for _, name := range []string{"v3", "v4"} {
			if h := w.host(name); w.host("n1").isVoter(name) {
				gone = h
			}
		}
		d, err := gone.order(api.Order{Verb: api.VerbLeave, Why: "new card"})
		if err != nil || !strings.Contains(d.Text, "It stays away, also after a restart, and another host may take its name; to join again: `relevo token create`") {
			t.Fatalf("it leaves with %q, %v", d.Text, err)
		}
		if again, err := gone.order(api.Order{Verb: api.VerbLeave}); err != nil || again.Text != d.Text {
			t.Errorf("asked again it says %q, %v", again.Text, err)
		}
		w.until(2*time.Minute, "its vote is replaced", func() bool {
			return len(w.host("n1").voters()) == 3 && !w.host("n1").isServer(gone.name)
		})
		w.until(10*time.Second, "its status says that it has left", func() bool {
			return strings.HasPrefix(gone.removalTold(), "this host has left the cluster home on 2000-01-01 00:0") && strings.HasSuffix(gone.removalTold(), "(new card)")
		})
		if s, err := gone.agent.removed.Load().Status(t.Context()); err != nil || !s.Removed.Left || s.Removed.By != "ann@"+gone.name {
			t.Errorf("its status: %+v, %v", s.Removed, err)
		}
		gone.shutdown()
		if left, removed := gone.departed(); !left || removed != gone.removalSaved() {
			t.Errorf("it has not left, by what is on its disk: %v, %q", left, removed)
		}
		if gone.hasCA() || !w.host("n1").hasCA() {
			t.Error("the host that left has the CA's key, or n1 has lost it")
		}
		if left, _ := w.host("n1").departed(); left {
			t.Error("n1 has left, by what is on its disk")
		}

		gone.boot()
		time.Sleep(2 * time.Minute)
		if w.host("n1").hears(gone.name) || !strings.Contains(gone.removalTold(), "has left the cluster") {
			t.Errorf("started again it takes part, or says %q", gone.removalTold())
		}
		if v, err := w.host("n1").ask().Members(t.Context()); err != nil || len(v.Members) != 3 {
			t.Errorf("the members are %+v, %v", v, err)
		}

		gone.shutdown()
		gone.joinAndBoot(w.token("n1", api.TokenSpec{}), "n1")
		w.until(2*time.Minute, "it is back", func() bool {
			return w.host("n1").hears(gone.name) && gone.reaches(w.host("n1")) == nil && w.host("n1").reaches(gone) == nil
		})
		if left, removed := gone.departed(); left || removed != "" {
			t.Errorf("it is back, and by what is on its disk it left: %v, %q", left, removed)
		}
	})
}

// TestWholeLeaveUnheard: a host that leaves while no other hears it is told so, and does not count as one
// that has left.
func TestWholeLeaveUnheard(t *testing.T) {
	founded(t, "n1 n2 v3 v4", func(t *testing.T, w *world) {
		w.steady("n1", 1)
		w.enrolled(4)
		v4 := w.host("v4")
		w.isolate(v4, true)
		if d, err := v4.order(api.Order{Verb: api.VerbLeave}); err == nil || !strings.Contains(err.Error(), "none of the 3 other members heard") {
			t.Errorf("it says %q, %v", d.Text, err)
		}
		w.until(time.Minute, "it has no quorum", func() bool { return v4.arbiter() == "" })
		if d, err := v4.order(api.Order{Verb: api.VerbLeave, Force: true}); err != nil || !strings.Contains(d.Text, "none of the 3 other members heard") {
			t.Errorf("it says %q, %v", d.Text, err)
		}
		v4.shutdown()
		if left, removed := v4.departed(); left || removed != "" {
			t.Errorf("it has left, and nobody knows it: %v, %q", left, removed)
		}
		w.isolate(v4, false)
		v4.boot()
		if says := v4.agent.removed.Load(); says == nil || !strings.Contains(v4.removalTold(), "has left the cluster") {
			t.Fatal("started again it takes part")
		}
		if _, err := v4.agent.removed.Load().Members(t.Context()); !strings.Contains(err.Error(), "`relevo remove v4` and `relevo token create` on a member") {
			t.Errorf("its name is taken, and it says: %v", err)
		}
	})
}

// TestWholeLeaveTooMany: a host may not leave if the others could not agree on anything without its vote.
func TestWholeLeaveTooMany(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		w.steady("n1", 1)
		n2, v3 := w.host("n2"), w.host("v3")
		v3.crash()
		w.until(time.Minute, "v3 is away", func() bool {
			m, ok := n2.member("v3")
			return ok && m.Status == gossip.Failed && n2.arbiter() != ""
		})
		for _, dry := range []bool{true, false} {
			if d, err := n2.order(api.Order{Verb: api.VerbLeave, DryRun: dry}); err == nil || !strings.Contains(err.Error(), "without n2 there are 2 voters, and of these v3 is away") {
				t.Errorf("it says %q, %v", d.Text, err)
			}
		}
		// A host without a vote may leave. The others hear of it, also from a member that is not the arbiter.
		m4 := w.host("m4")
		w.until(time.Minute, "m4 has been heard of", func() bool { _, ok := m4.member("n1"); return ok })
		if d, err := m4.order(api.Order{Verb: api.VerbLeave}); err != nil || !strings.Contains(d.Text, "m4 has left") {
			t.Errorf("without a vote: %q, %v", d.Text, err)
		}
		if _, err := n2.order(api.Order{Verb: api.VerbRemove, To: "n1"}); err == nil || strings.Contains(err.Error(), "/v1/") || !strings.Contains(err.Error(), "n1") {
			t.Errorf("a refusal: %v", err)
		}
		v3.boot()
		w.until(time.Minute, "n2 may leave", func() bool {
			_, err := n2.order(api.Order{Verb: api.VerbLeave, DryRun: true})
			return err == nil
		})
		if n2.agent.membership.IsLeaving() {
			t.Error("it has left, and was only asked whether it may")
		}
	})
	t.Run("alone", func(t *testing.T) {
		whole(t, "n1 n2", func(t *testing.T, w *world) {
			w.hosts[0].adopt(100)
			w.start()
			w.until(2*time.Minute, "n2 is there", func() bool { _, ok := w.host("n1").member("n2"); return ok })
			if d, err := w.host("n1").order(api.Order{Verb: api.VerbLeave}); err == nil || !strings.Contains(err.Error(), "n1 is the only voter") {
				t.Errorf("it says %q, %v", d.Text, err)
			}
		})
	})
}

// TestWholeLeavePaused: the master of a paused cluster may not leave, since no other host would be promoted.
func TestWholeLeavePaused(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		if _, err := n1.order(api.Order{Verb: api.VerbPause}); err != nil {
			t.Fatal(err)
		}
		w.until(10*time.Second, "the holder knows", func() bool { return n1.leaseEnd() == lease.Forever })
		if d, err := n1.order(api.Order{Verb: api.VerbLeave}); err == nil || !strings.Contains(err.Error(), "`relevo resume` first") {
			t.Errorf("it says %q, %v", d.Text, err)
		}
		if _, err := n1.order(api.Order{Verb: api.VerbResume}); err != nil {
			t.Fatal(err)
		}
		w.until(10*time.Second, "the pause is over", func() bool { return n1.state().Pause.Phase == "" })
		if _, err := n1.order(api.Order{Verb: api.VerbLeave}); err != nil {
			t.Error(err)
		}
		w.follows("n1", 2)
	})
}

// leaveAsBefore does what an older relevo does when a person types `relevo leave`. Its host is a member again
// when its agent starts.
func (h *testHost) leaveAsBefore() {
	h.w.t.Helper()
	for _, other := range h.w.hosts {
		if other != h {
			if err := h.port().PostJSON(h.w.t.Context(), other.name, membership.PathGoodbye, cluster.Empty{}, nil); err != nil {
				h.w.t.Fatal(err)
			}
		}
	}
	if err := h.agent.cluster.Pool.Leave(h.w.t.Context()); err != nil {
		h.w.t.Fatal(err)
	}
}

// TestWholeBackWithoutVote: a voter with an older relevo leaves, and comes back without a vote. Its raft log is out of date, and
// it does not rely on it: it refuses an access that was revoked meanwhile, and deletes the CA's key.
func TestWholeBackWithoutVote(t *testing.T) {
	founded(t, "n1 n2 v3 v4", func(t *testing.T, w *world) {
		w.enrolled(4)
		w.keyed(3)
		back := w.host("v3")
		if !w.host("n1").isVoter("v3") {
			back = w.host("v4")
		}
		laptop := accessClient(t, w, "n1", api.AccessRequest{Name: "laptop", Role: api.Admin, Seconds: 360000}, back.name)
		if _, err := laptop.Status(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.until(time.Minute, back.name+" knows the access", func() bool { return len(back.state().Access) == 1 })
		// An agent that starts alone knows its newest snapshot: have one made that holds the access.
		for range 130 {
			if err := w.host(w.host("n1").arbiter()).apply(quorum.Acknowledge(1)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(11 * time.Minute)
		back.leaveAsBefore()
		back.shutdown() // before its vote is taken away, so that its log still has it
		w.until(2*time.Minute, "its vote is replaced", func() bool { return !w.host("n1").isServer(back.name) })
		if _, err := w.host("n1").ask().AccessRevoke(t.Context(), "laptop"); err != nil {
			t.Fatal(err)
		}
		back.cfg.Voter = false
		back.boot()
		if len(back.state().Access) != 1 {
			t.Fatal("its log does not have the access: this proves nothing")
		}
		w.until(time.Minute, "the revoked access is refused there", func() bool {
			_, err := laptop.Status(t.Context())
			return err != nil && strings.Contains(err.Error(), "was revoked")
		})
		w.until(trust.DropCAKeyAfter+5*time.Minute, "it has not got the CA's key any more", func() bool { return !back.hasCA() })
		if s, err := back.ask().Status(t.Context()); err != nil || s.Quorum.Voters != 3 || !s.Quorum.HaveQuorum {
			t.Errorf("%+v, %v", s.Quorum, err)
		}
	})
}
