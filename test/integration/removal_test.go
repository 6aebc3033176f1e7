package integration

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/test/testcluster"
)

// gossipKeys returns the gossip keys on the disk of h.
func gossipKeys(h *testcluster.Host) []string {
	h.World.T.Helper()
	keys, err := peer.ReadGossipKeys(h.Config.Gossip.KeyFile)
	if err != nil {
		h.World.T.Fatal(err)
	}
	var out []string
	for _, k := range keys {
		out = append(out, string(k))
	}
	return out
}

// TestRemovedTogether: a second host is removed while the gossip key is changed because of the first,
// and has the new key already. The others end with a key that neither knows.
func TestRemovedTogether(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4 m5", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(5)
		n1, m5 := w.Host("n1"), w.Host("m5")
		remove := func(name string) {
			t.Helper()
			if _, err := n1.Order(api.Order{Verb: api.VerbRemove, To: name, Force: true}); err != nil {
				t.Fatal(err)
			}
		}
		remove("m4")
		w.Until(time.Minute, "m5 has heard of the new key", func() bool { return len(gossipKeys(m5)) == 2 })
		remove("m5")
		w.Until(3*time.Minute, "the rest have one key that m5 does not know", func() bool {
			for _, h := range w.Hosts[:3] {
				if keys := gossipKeys(h); len(keys) != 1 || slices.Contains(gossipKeys(m5), keys[0]) {
					return false
				}
				for _, m := range h.Members() {
					if m.Node[0] != 'm' && m.Status != gossip.Alive {
						t.Errorf("%s sees %s %s", h.Name, m.Node, m.Status)
					}
				}
			}
			return n1.State().Trust.Gossip.Stage == 0
		})
	})
}

// TestRemovedMany: an agent reads its roster at the start, however many removals with however long
// reasons it holds.
func TestRemovedMany(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(3)
		arbiter := w.Host(w.Host("n1").Arbiter())
		for i := range 130 {
			if err := arbiter.Apply(quorum.Expel(fmt.Sprint("gone-", i), "ann@n1", strings.Repeat("<", 1000))); err != nil {
				t.Fatal(err)
			}
		}
		n1 := w.Host("n1")
		w.Until(time.Minute, "n1 knows all of them", func() bool { return n1.Roster().WasRemoved("gone-129") })
		n1.Kill()
		n1.Boot()
		if !n1.Roster().WasRemoved("gone-129") {
			t.Error("n1 has forgotten who was removed")
		}
	})
}

// TestRemovedArbiter: a stolen host that is the arbiter is removed like any other member, whether it
// agrees or not. The master goes on.
func TestRemovedArbiter(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3+ v4+ m5+", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(5)
		n1 := w.Host("n1")
		for _, on := range []string{"n1", "m5"} {
			w.Steady("n1", 1)
			stolen := w.Host(n1.Arbiter())
			if _, err := n1.Agent.Membership.HandleShun(t.Context(), stolen.Name, membership.UnseatRequest{Node: "m5", By: "eve@" + stolen.Name}); err == nil {
				t.Errorf("n1 refuses another member since the arbiter %s says so", stolen.Name)
			}
			if _, err := w.Host(on).Order(api.Order{Verb: api.VerbRemove, To: stolen.Name, Force: true}); err != nil {
				t.Fatalf("the arbiter %s is not removed: %v", stolen.Name, err)
			}
			w.Until(time.Minute, stolen.Name+" is refused", func() bool { return n1.Roster().WasRemoved(stolen.Name) && stolen.Reaches(n1) != nil })
			stolen.Crash()
			if on == "n1" {
				w.Until(2*time.Minute, "three vote again", func() bool { return len(n1.Voters()) == 3 })
			}
		}
		w.Undisturbed()
	})
}

// TestArbiterStaysForRemoval: raft refuses a removal while the arbiter changes, so a master that was elected in the place
// of a stolen host keeps that role for the time being.
func TestArbiterStaysForRemoval(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		w.Host("n2").BecomeArbiter()
		n1.Port().Shun("v3", 30*time.Second)
		n1.BecomeArbiter()
		time.Sleep(15 * time.Second)
		if !n1.IsArbiter() {
			t.Errorf("the master has made %s the arbiter while v3 is to be removed", n1.Arbiter())
		}
		w.Until(2*time.Minute, "the master hands the role on afterwards", func() bool { return !n1.IsArbiter() })
	})
}

// TestRemoval: every member refuses a removed one at once, and a member that was away does as soon as it
// is back. The gossip key that the removed host knows is changed. Another board can take its name.
func TestRemoval(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3+ v4+", func(t *testing.T, w *testcluster.World) {
		n1, v4 := w.Host("n1"), w.Voteless()
		w.Steady("n1", 1)
		w.Enrolled(4)
		old, err := peer.ReadGossipKeys(n1.Config.Gossip.KeyFile)
		if err != nil {
			t.Fatal(err)
		}
		v4.Crash() // does not hear of the removal yet
		arbiter := n1.Arbiter()
		var stolen *testcluster.Host
		for _, h := range w.Hosts[1:] {
			if h != v4 && h.Name != arbiter {
				stolen = h
			}
		}
		if _, err := n1.Order(api.Order{Verb: api.VerbRemove, To: stolen.Name}); err == nil || !strings.Contains(err.Error(), "is alive") {
			t.Errorf("removal of one that is alive: %v", err)
		}
		conn, err := stolen.Port().RaftLayer().Dial("n1", time.Second)
		if err != nil {
			t.Fatal(err)
		}
		d, err := n1.Order(api.Order{Verb: api.VerbRemove, To: stolen.Name, Force: true})
		if err != nil || !strings.Contains(d.Text, "CA's key") {
			t.Fatalf("%+v, %v", d, err)
		}
		w.Until(10*time.Second, "all have the removal in force", func() bool {
			return n1.Roster().WasRemoved(stolen.Name) && w.Host(arbiter).Roster().WasRemoved(stolen.Name)
		})
		if err := stolen.Reaches(n1); err == nil {
			t.Error("a removed member is let in")
		}
		if err := n1.Reaches(stolen); err == nil {
			t.Error("a removed member is called")
		} else if !errors.Is(err, peer.ErrRemoved) { // it has closed its port, before the call or during it
			w.Until(10*time.Second, "the call failed since it has heard of its removal: "+err.Error(), stolen.WasRemoved)
		}
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			t.Error("a connection outlived the removal")
		}
		w.Until(3*time.Minute, "the gossip key is changed on all", func() bool {
			for _, h := range []*testcluster.Host{n1, w.Host(arbiter)} {
				keys, err := peer.ReadGossipKeys(h.Config.Gossip.KeyFile)
				if err != nil || len(keys) != 1 || bytes.Equal(keys[0], old[0]) {
					return false
				}
			}
			return true
		})
		v4.Boot() // with the old gossip key and an old roster
		w.Until(3*time.Minute, "the member that was away has the new key and the roster", func() bool {
			keys, err := peer.ReadGossipKeys(v4.Config.Gossip.KeyFile)
			m, ok := n1.Member(v4.Name)
			return err == nil && !bytes.Equal(keys[0], old[0]) && v4.Roster().WasRemoved(stolen.Name) && ok && m.Status == gossip.Alive
		})
		w.Until(3*time.Minute, "its vote is replaced", func() bool {
			servers, err := n1.Servers()
			return err == nil && n1.IsVoter(v4.Name) && !slices.ContainsFunc(servers, func(s quorum.Server) bool { return s.Node == stolen.Name })
		})
		if err := stolen.Reaches(v4); err == nil {
			t.Error("a removed member is let in by one that was away")
		}
		// An agent that has just started refuses it, too, before it has heard of any other.
		v4.Kill()
		v4.Boot()
		if err := stolen.Reaches(v4); err == nil {
			t.Error("a removed member is let in after a restart")
		}

		// Another board takes the name, while the stolen one still runs.
		board := stolen.Replacement("10.0.0.50", "spare")
		board.JoinRefused("name-taken", w.Token(v4.Name, api.TokenSpec{}), "n1", "n1")
		tok := w.Token("n1", api.TokenSpec{})
		w.Until(time.Minute, "gossip has lost the old host", func() bool {
			return !n1.Hears(stolen.Name)
		})
		stolen.Crash()
		board.JoinAndBoot(tok, "n1")
		w.Until(3*time.Minute, "the new host is a member", func() bool {
			m, ok := n1.Member(stolen.Name)
			return ok && m.Status == gossip.Alive && m.Addr == board.IP && board.Reaches(n1) == nil
		})
		stolenID, err := peer.Load(stolen.Config.Peer.PKIDir)
		if err != nil {
			t.Fatal(err)
		}
		if n1.Roster().Has(stolen.Name, stolenID.KeySum()) {
			t.Error("the old host's key is enrolled")
		}
		board.Crash()
	})
}
