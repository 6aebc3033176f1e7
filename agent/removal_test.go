package agent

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
)

// gossipKeys returns the gossip keys on the disk of h.
func (h *testHost) gossipKeys() []string {
	h.w.t.Helper()
	keys, err := peer.ReadGossipKeys(h.cfg.Gossip.KeyFile)
	if err != nil {
		h.w.t.Fatal(err)
	}
	var out []string
	for _, k := range keys {
		out = append(out, string(k))
	}
	return out
}

// TestWholeRemovedTogether: a second host is removed while the gossip key is changed because of the first,
// and has the new key already. The others end with a key that neither knows.
func TestWholeRemovedTogether(t *testing.T) {
	founded(t, "n1 n2 v3 m4 m5", func(t *testing.T, w *world) {
		w.enrolled(5)
		n1, m5 := w.host("n1"), w.host("m5")
		remove := func(name string) {
			t.Helper()
			if _, err := n1.order(api.Order{Verb: api.VerbRemove, To: name, Force: true}); err != nil {
				t.Fatal(err)
			}
		}
		remove("m4")
		w.until(time.Minute, "m5 has heard of the new key", func() bool { return len(m5.gossipKeys()) == 2 })
		remove("m5")
		w.until(3*time.Minute, "the rest have one key that m5 does not know", func() bool {
			for _, h := range w.hosts[:3] {
				if keys := h.gossipKeys(); len(keys) != 1 || slices.Contains(m5.gossipKeys(), keys[0]) {
					return false
				}
				for _, m := range h.members() {
					if m.Node[0] != 'm' && m.Status != gossip.Alive {
						t.Errorf("%s sees %s %s", h.name, m.Node, m.Status)
					}
				}
			}
			return n1.state().Trust.Gossip.Stage == 0
		})
	})
}

// TestWholeRemovedMany: an agent reads its roster at the start, however many removals with however long
// reasons it holds.
func TestWholeRemovedMany(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		w.enrolled(3)
		arbiter := w.host(w.host("n1").arbiter())
		for i := range 130 {
			if err := arbiter.apply(quorum.Expel(fmt.Sprint("gone-", i), "ann@n1", strings.Repeat("<", 1000))); err != nil {
				t.Fatal(err)
			}
		}
		n1 := w.host("n1")
		w.until(time.Minute, "n1 knows all of them", func() bool { return n1.roster().WasRemoved("gone-129") })
		n1.kill()
		n1.boot()
		if !n1.roster().WasRemoved("gone-129") {
			t.Error("n1 has forgotten who was removed")
		}
	})
}

// TestWholeRemovedArbiter: a stolen host that is the arbiter is removed like any other member, whether it
// agrees or not. The master goes on.
func TestWholeRemovedArbiter(t *testing.T) {
	founded(t, "n1 n2 v3 v4 m5", func(t *testing.T, w *world) {
		w.enrolled(5)
		n1 := w.host("n1")
		for _, on := range []string{"n1", "m5"} {
			w.steady("n1", 1)
			stolen := w.host(n1.arbiter())
			if _, err := n1.agent.membership.HandleShun(t.Context(), stolen.name, membership.UnseatRequest{Node: "m5", By: "eve@" + stolen.name}); err == nil {
				t.Errorf("n1 refuses another member since the arbiter %s says so", stolen.name)
			}
			if _, err := w.host(on).order(api.Order{Verb: api.VerbRemove, To: stolen.name, Force: true}); err != nil {
				t.Fatalf("the arbiter %s is not removed: %v", stolen.name, err)
			}
			w.until(time.Minute, stolen.name+" is refused", func() bool { return n1.roster().WasRemoved(stolen.name) && stolen.reaches(n1) != nil })
			stolen.crash()
			if on == "n1" {
				w.until(2*time.Minute, "three vote again", func() bool { return len(n1.voters()) == 3 })
			}
		}
		w.undisturbed()
	})
}

// TestWholeRemoval: every member refuses a removed one at once, and a member that was away does as soon as it
// is back. The gossip key that the removed host knows is changed. Another board can take its name.
func TestWholeRemoval(t *testing.T) {
	founded(t, "n1 n2 v3 v4", func(t *testing.T, w *world) {
		n1, v4 := w.host("n1"), w.voteless()
		w.steady("n1", 1)
		w.enrolled(4)
		old, err := peer.ReadGossipKeys(n1.cfg.Gossip.KeyFile)
		if err != nil {
			t.Fatal(err)
		}
		v4.crash() // does not hear of the removal yet
		arbiter := n1.arbiter()
		var stolen *testHost
		for _, h := range w.hosts[1:] {
			if h != v4 && h.name != arbiter {
				stolen = h
			}
		}
		if _, err := n1.order(api.Order{Verb: api.VerbRemove, To: stolen.name}); err == nil || !strings.Contains(err.Error(), "is alive") {
			t.Errorf("removal of one that is alive: %v", err)
		}
		conn, err := stolen.port().RaftLayer().Dial("n1", time.Second)
		if err != nil {
			t.Fatal(err)
		}
		d, err := n1.order(api.Order{Verb: api.VerbRemove, To: stolen.name, Force: true})
		if err != nil || !strings.Contains(d.Text, "CA's key") {
			t.Fatalf("%+v, %v", d, err)
		}
		w.until(10*time.Second, "all have the removal in force", func() bool {
			return n1.roster().WasRemoved(stolen.name) && w.host(arbiter).roster().WasRemoved(stolen.name)
		})
		if err := stolen.reaches(n1); err == nil {
			t.Error("a removed member is let in")
		}
		if err := n1.reaches(stolen); err == nil {
			t.Error("a removed member is called")
		} else if !errors.Is(err, peer.ErrRemoved) { // it has closed its port, before the call or during it
			w.until(10*time.Second, "the call failed since it has heard of its removal: "+err.Error(), stolen.wasRemoved)
		}
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			t.Error("a connection outlived the removal")
		}
		w.until(3*time.Minute, "the gossip key is changed on all", func() bool {
			for _, h := range []*testHost{n1, w.host(arbiter)} {
				keys, err := peer.ReadGossipKeys(h.cfg.Gossip.KeyFile)
				if err != nil || len(keys) != 1 || bytes.Equal(keys[0], old[0]) {
					return false
				}
			}
			return true
		})
		v4.boot() // with the old gossip key and an old roster
		w.until(3*time.Minute, "the member that was away has the new key and the roster", func() bool {
			keys, err := peer.ReadGossipKeys(v4.cfg.Gossip.KeyFile)
			m, ok := n1.member(v4.name)
			return err == nil && !bytes.Equal(keys[0], old[0]) && v4.roster().WasRemoved(stolen.name) && ok && m.Status == gossip.Alive
		})
		w.until(3*time.Minute, "its vote is replaced", func() bool {
			servers, err := n1.servers()
			return err == nil && n1.isVoter(v4.name) && !slices.ContainsFunc(servers, func(s quorum.Server) bool { return s.Node == stolen.name })
		})
		if err := stolen.reaches(v4); err == nil {
			t.Error("a removed member is let in by one that was away")
		}
		// An agent that has just started refuses it, too, before it has heard of any other.
		v4.kill()
		v4.boot()
		if err := stolen.reaches(v4); err == nil {
			t.Error("a removed member is let in after a restart")
		}

		// Another board takes the name, while the stolen one still runs.
		board := stolen.replacement("10.0.0.50", "spare")
		board.joinRefused("name-taken", w.token(v4.name, api.TokenSpec{}), "n1", "n1")
		tok := w.token("n1", api.TokenSpec{})
		w.until(time.Minute, "gossip has lost the old host", func() bool {
			return !n1.hears(stolen.name)
		})
		stolen.crash()
		board.joinAndBoot(tok, "n1")
		w.until(3*time.Minute, "the new host is a member", func() bool {
			m, ok := n1.member(stolen.name)
			return ok && m.Status == gossip.Alive && m.Addr == board.ip && board.reaches(n1) == nil
		})
		stolenID, err := peer.Load(stolen.cfg.Peer.PKIDir)
		if err != nil {
			t.Fatal(err)
		}
		if n1.roster().Has(stolen.name, stolenID.KeySum()) {
			t.Error("the old host's key is enrolled")
		}
		board.crash()
	})
}
