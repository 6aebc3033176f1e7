package integration

import (
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/test/testcluster"
)

// departed returns how the host left the cluster, as the command line finds it on the disk.
func departed(h *testcluster.Host) (left bool, removed string) {
	was, _ := peer.Earlier(h.Config.Peer.PKIDir, h.Config.Gossip.KeyFile)
	return membership.Left(h.Config.DataDir, was)
}

// TestLeave: a host that leaves is replaced as a voter and stays away, also after a restart. It says so,
// and how it joins again. Its name is free at once.
func TestLeave(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 v4", func(t *testing.T, w *testcluster.World) {
		w.Steady("n1", 1)
		w.Enrolled(4)
		w.Keyed()
		var gone *testcluster.Host
		for _, name := range []string{"v3", "v4"} {
			if h := w.Host(name); w.Host("n1").IsVoter(name) {
				gone = h
			}
		}
		d, err := gone.Order(api.Order{Verb: api.VerbLeave, Why: "new card"})
		if err != nil || !strings.Contains(d.Text, "It stays away, also after a restart, and another host may take its name; to join again: `relevo token create`") {
			t.Fatalf("it leaves with %q, %v", d.Text, err)
		}
		if again, err := gone.Order(api.Order{Verb: api.VerbLeave}); err != nil || again.Text != d.Text {
			t.Errorf("asked again it says %q, %v", again.Text, err)
		}
		w.Until(2*time.Minute, "its vote is replaced", func() bool {
			return len(w.Host("n1").Voters()) == 3 && !w.Host("n1").InRaft(gone.Name)
		})
		w.Until(10*time.Second, "its status says that it has left", func() bool {
			return strings.HasPrefix(removalTold(gone), "this host has left the cluster home on 2000-01-01 00:0") && strings.HasSuffix(removalTold(gone), "(new card)")
		})
		if s, err := gone.Agent.Removed().Status(t.Context()); err != nil || !s.Removed.Left || s.Removed.By != "ann@"+gone.Name {
			t.Errorf("its status: %+v, %v", s.Removed, err)
		}
		gone.Shutdown()
		if left, removed := departed(gone); !left || removed != removalSaved(gone) {
			t.Errorf("it has not left, by what is on its disk: %v, %q", left, removed)
		}
		if gone.HasCA() || !w.Host("n1").HasCA() {
			t.Error("the host that left has the CA's key, or n1 has lost it")
		}
		if left, _ := departed(w.Host("n1")); left {
			t.Error("n1 has left, by what is on its disk")
		}

		gone.Boot()
		time.Sleep(2 * time.Minute)
		if w.Host("n1").Hears(gone.Name) || !strings.Contains(removalTold(gone), "has left the cluster") {
			t.Errorf("started again it takes part, or says %q", removalTold(gone))
		}
		if v, err := w.Host("n1").Ask().Members(t.Context()); err != nil || len(v.Members) != 3 {
			t.Errorf("the members are %+v, %v", v, err)
		}

		gone.Shutdown()
		gone.JoinAndBoot(w.Token("n1", api.TokenSpec{}), "n1")
		w.Until(2*time.Minute, "it is back", func() bool {
			return w.Host("n1").Hears(gone.Name) && gone.Reaches(w.Host("n1")) == nil && w.Host("n1").Reaches(gone) == nil
		})
		if left, removed := departed(gone); left || removed != "" {
			t.Errorf("it is back, and by what is on its disk it left: %v, %q", left, removed)
		}
	})
}

// TestLeaveUnheard: a host that leaves while no other hears it is told so, and does not count as one
// that has left.
func TestLeaveUnheard(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 v4", func(t *testing.T, w *testcluster.World) {
		w.Steady("n1", 1)
		w.Enrolled(4)
		v4 := w.Host("v4")
		w.Isolate(v4, true)
		if d, err := v4.Order(api.Order{Verb: api.VerbLeave}); err == nil || !strings.Contains(err.Error(), "none of the 3 other members heard") {
			t.Errorf("it says %q, %v", d.Text, err)
		}
		w.Until(time.Minute, "it has no quorum", func() bool { return v4.Arbiter() == "" })
		if d, err := v4.Order(api.Order{Verb: api.VerbLeave, Force: true}); err != nil || !strings.Contains(d.Text, "none of the 3 other members heard") {
			t.Errorf("it says %q, %v", d.Text, err)
		}
		v4.Shutdown()
		if left, removed := departed(v4); left || removed != "" {
			t.Errorf("it has left, and nobody knows it: %v, %q", left, removed)
		}
		w.Isolate(v4, false)
		v4.Boot()
		if says := v4.Agent.Removed(); says == nil || !strings.Contains(removalTold(v4), "has left the cluster") {
			t.Fatal("started again it takes part")
		}
		if _, err := v4.Agent.Removed().Members(t.Context()); !strings.Contains(err.Error(), "`relevo remove v4` and `relevo token create` on a server") {
			t.Errorf("its name is taken, and it says: %v", err)
		}
	})
}

// TestLeaveTooMany: a host may not leave if the others could not agree on anything without its vote.
func TestLeaveTooMany(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		w.Steady("n1", 1)
		n2, v3 := w.Host("n2"), w.Host("v3")
		v3.Crash()
		w.Until(time.Minute, "v3 is away", func() bool {
			m, ok := n2.Member("v3")
			return ok && m.Status == gossip.Failed && n2.Arbiter() != ""
		})
		for _, dry := range []bool{true, false} {
			if d, err := n2.Order(api.Order{Verb: api.VerbLeave, DryRun: dry}); err == nil || !strings.Contains(err.Error(), "without n2 there are 2 voters, and of these v3 is away") {
				t.Errorf("it says %q, %v", d.Text, err)
			}
		}
		// A host without a vote may leave. The others hear of it, also from a member that is not the arbiter.
		m4 := w.Host("m4")
		w.Until(time.Minute, "m4 has been heard of", func() bool { _, ok := m4.Member("n1"); return ok })
		if d, err := m4.Order(api.Order{Verb: api.VerbLeave}); err != nil || !strings.Contains(d.Text, "m4 has left") {
			t.Errorf("without a vote: %q, %v", d.Text, err)
		}
		if _, err := n2.Order(api.Order{Verb: api.VerbRemove, To: "n1"}); err == nil || strings.Contains(err.Error(), "/v1/") || !strings.Contains(err.Error(), "n1") {
			t.Errorf("a refusal: %v", err)
		}
		v3.Boot()
		w.Until(time.Minute, "n2 may leave", func() bool {
			_, err := n2.Order(api.Order{Verb: api.VerbLeave, DryRun: true})
			return err == nil
		})
		if n2.Agent.Membership.IsLeaving() {
			t.Error("it has left, and was only asked whether it may")
		}
	})
	t.Run("alone", func(t *testing.T) {
		testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
			w.Hosts[0].Adopt(100)
			w.Start()
			w.Until(2*time.Minute, "n2 is there", func() bool { _, ok := w.Host("n1").Member("n2"); return ok })
			if d, err := w.Host("n1").Order(api.Order{Verb: api.VerbLeave}); err == nil || !strings.Contains(err.Error(), "n1 is the only voter") {
				t.Errorf("it says %q, %v", d.Text, err)
			}
		})
	})
}

// TestLeavePaused: the master of a paused cluster may not leave, since no other host would be promoted.
func TestLeavePaused(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		if _, err := n1.Order(api.Order{Verb: api.VerbPause}); err != nil {
			t.Fatal(err)
		}
		w.Until(10*time.Second, "the holder knows", func() bool { return n1.LeaseEnd() == lease.Forever })
		if d, err := n1.Order(api.Order{Verb: api.VerbLeave}); err == nil || !strings.Contains(err.Error(), "`relevo resume` first") {
			t.Errorf("it says %q, %v", d.Text, err)
		}
		if _, err := n1.Order(api.Order{Verb: api.VerbResume}); err != nil {
			t.Fatal(err)
		}
		w.Until(10*time.Second, "the pause is over", func() bool { return n1.State().Pause.Phase == "" })
		if _, err := n1.Order(api.Order{Verb: api.VerbLeave}); err != nil {
			t.Error(err)
		}
		w.Follows("n1", 2)
	})
}

// leaveWithoutRemoval does what `relevo leave` does if the arbiter misses the request for the removal. Its host is a member again
// when its agent starts.
func leaveWithoutRemoval(h *testcluster.Host) {
	h.World.T.Helper()
	for _, other := range h.World.Hosts {
		if other != h {
			if err := h.Port().PostJSON(h.World.T.Context(), other.Name, membership.PathGoodbye, cluster.Empty{}, nil); err != nil {
				h.World.T.Fatal(err)
			}
		}
	}
	if err := h.Agent.Cluster.Pool.Leave(h.World.T.Context()); err != nil {
		h.World.T.Fatal(err)
	}
}

// TestBackWithoutVote: a voter leaves without being removed, and comes back without a vote. Its raft log is out of date, and
// it does not rely on it: it refuses an access that was revoked meanwhile, and deletes the CA's key.
func TestBackWithoutVote(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3+ v4+", func(t *testing.T, w *testcluster.World) {
		w.LengthenLease()
		w.Found()
		w.Enrolled(4)
		w.Keyed()
		back := w.Host("v3")
		if !w.Host("n1").IsVoter("v3") {
			back = w.Host("v4")
		}
		laptop := testcluster.AccessClient(t, w, "n1", api.AccessRequest{Name: "laptop", Role: api.Admin, Seconds: 360000}, back.Name)
		if _, err := laptop.Status(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, back.Name+" knows the access", func() bool { return len(back.State().Access) == 1 })
		// An agent that starts alone knows its newest snapshot: have one made that holds the access.
		for range 130 {
			if err := w.Host(w.Host("n1").Arbiter()).Apply(quorum.Acknowledge(1)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(11 * time.Minute)
		leaveWithoutRemoval(back)
		back.Shutdown() // before its vote is taken away, so that its log still has it
		w.Until(2*time.Minute, "its vote is replaced", func() bool { return !w.Host("n1").InRaft(back.Name) })
		if _, err := w.Host("n1").Ask().AccessRevoke(t.Context(), "laptop"); err != nil {
			t.Fatal(err)
		}
		back.Config.Voter = false
		back.Boot()
		if len(back.State().Access) != 1 {
			t.Fatal("its log does not have the access: this proves nothing")
		}
		w.Until(time.Minute, "the revoked access is refused there", func() bool {
			_, err := laptop.Status(t.Context())
			return err != nil && strings.Contains(err.Error(), "was revoked")
		})
		if s, err := back.Ask().Status(t.Context()); err != nil || s.Quorum.Voters != 3 || !s.Quorum.HaveQuorum {
			t.Errorf("%+v, %v", s.Quorum, err)
		}
	})
}

// TestArbiterLeaves: the arbiter hands its role to the master, which hands it back before it has heard the goodbye.
func TestArbiterLeaves(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		w.Steady("n1", 1)
		w.Enrolled(3)
		n1, gone := w.Host("n1"), w.Host("n2")
		gone.BecomeArbiter()
		w.Net.SetLatency(w.Host("n3").IP, 200*time.Millisecond) // so the goodbye takes a while
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() {
			if d, err := gone.Order(api.Order{Verb: api.VerbLeave}); err != nil || !strings.Contains(d.Text, "another host may take its name") {
				t.Errorf("it leaves with %q, %v", d.Text, err)
			}
		})
		w.Until(time.Minute, "the master is the arbiter", n1.IsArbiter)
		w.Check(n1.Agent.Cluster.Quorum.TransferTo(t.Context(), gone.Name))
	})
}
