package agent

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/membership/trust"
)

// TestWholeJoin: one host grows by tokens to a cluster that survives the loss of its master. Every token that
// must not let a host in is refused with its reason.
func TestWholeJoin(t *testing.T) {
	whole(t, "n1 n2 v3 v4", func(t *testing.T, w *world) {
		n1, n2, v3, v4 := w.host("n1"), w.host("n2"), w.host("v3"), w.host("v4")
		for _, h := range []*testHost{n2, v3, v4} {
			h.wipe()
		}
		n1.adopt(7)
		n1.boot()
		w.until(time.Minute, "n1 is the master", func() bool { return w.master() == "n1" && n1.isArbiter() })

		two := w.token("n1", api.TokenSpec{Uses: 2})
		n2.joinAndBoot(two, "n1")
		v3.joinRefused("used-up", w.useUp(two, v3), "v4", "n1")
		v3.joinAndBoot(w.token("n1", api.TokenSpec{}), "n1")
		w.ready("n1", 1)

		// A member that cannot let a host in names one that can.
		late := w.token("v3", api.TokenSpec{TTL: 60, Node: "v4"})
		v4.joinRefused("other-name", late, "v5", "v3")
		v4.joinRefused("name-taken", w.token("n2", api.TokenSpec{}), "n2", "n1")
		v4.joinRefused("unknown", peer.NewToken(n1.identity()), "v4", "n1")
		time.Sleep(61 * time.Second)
		v4.joinRefused("expired", late, "v4", "n1")
		gone := w.token("n1", api.TokenSpec{})
		if _, err := n2.order(api.Order{Verb: api.VerbTokenRevoke, To: gone.ID()}); err != nil {
			t.Error(err)
		}
		v4.joinRefused("revoked", gone, "v4", "n1")
		_, other := foundCluster(t)
		if _, err := v4.join(peer.NewToken(other), "v4", "n1"); !errors.Is(err, peer.ErrImpostor) {
			t.Errorf("a token of another cluster: %v", err)
		}
		v4.joinAndBoot(w.token("n1", api.TokenSpec{}), "n1", "v3")

		list, err := v3.ask().Tokens(t.Context())
		var states []string
		for _, k := range list.Tokens {
			states = append(states, k.State)
		}
		if got := strings.Join(states, ", "); err != nil || got != "used up, revoked, good, expired, used up, used up" {
			t.Errorf("%s, %v", got, err)
		}
		n1.crash()
		w.follows("n1", 2)
	})
}

// TestWholeJoinAtVoterThatIsBehind: a voter that has not heard of a token does not call it unknown, and the host gets in by another.
func TestWholeJoinAtVoterThatIsBehind(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		w.enrolled(4)
		w.keyed(3)
		v3, m4 := w.host("v3"), w.host("m4")
		w.cut(v3, w.host("n1"), true)
		w.cut(v3, w.host("n2"), true)
		w.until(time.Minute, "n1 or n2 is the arbiter", func() bool { return w.host("n1").isArbiter() || w.host("n2").isArbiter() })
		token := w.token("n1", api.TokenSpec{})
		m4.crash()
		m4.wipe()
		if _, err := m4.join(token, "m5", "v3"); err != nil {
			t.Error(err)
		}
	})
}

// TestWholeJoinAfterRemoval: a removal changes the gossip key. A host that joins during the change is a
// member afterwards, even if mDNS shows it no other member.
func TestWholeJoinAfterRemoval(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		w.enrolled(4)
		n1, m4 := w.host("n1"), w.host("m4")
		m4.crash()
		w.missed("m4")
		if _, err := n1.order(api.Order{Verb: api.VerbRemove, To: "m4"}); err != nil {
			t.Fatal(err)
		}
		m4.wipe()
		in, err := m4.join(w.token("n1", api.TokenSpec{}), "m4", "n1")
		if err == nil {
			_, err = in.Install(m4.cfg.Peer.PKIDir, m4.cfg.Gossip.KeyFile)
		}
		if err != nil {
			t.Fatal(err)
		}
		w.until(time.Minute, "the gossip key is changed", func() bool {
			g := n1.state().Trust.Gossip
			return g.Stage == 0 && !g.Known && len(g.Keys) == 1
		})
		m4.boot() // it boots slowly
		w.until(time.Minute, "m4 is seen again", func() bool {
			return n1.hears("m4")
		})
	})
}

// TestWholeJoinCandidacy: a host learns from any voter what the master runs, so that it can be a candidate,
// too. A guest does not.
func TestWholeJoinCandidacy(t *testing.T) {
	whole(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		n1, m4 := w.host("n1"), w.host("m4")
		cp := &n1.cfg.Candidate.ControlPlane
		cp.Kind, cp.Units, cp.Datastore.Kind, cp.Datastore.Path = config.KindUnits, []string{"kine.service"}, config.DatastoreKine, "/var/lib/kine/state.db"
		cp.API.URL = "http://127.0.0.1:8080"
		n1.cfg.LeaseTTL = 9 * time.Second
		n1.adopt(100)
		w.start()
		w.steady("n1", 1)
		w.enrolled(4)
		w.keyed(3)
		in, err := m4.join(w.token("n1", api.TokenSpec{}), "m5", "v3")
		if err != nil {
			t.Fatal(err)
		}
		if in.LeaseTTL != n1.cfg.LeaseTTL {
			t.Errorf("the lease_ttl is %v, not the master's", in.LeaseTTL)
		}
		c := in.Candidacy
		if c == nil || c.Node != "n1" || c.Address != n1.ip || len(c.Units) != 1 || c.Units[0].Program != "/usr/local/bin/kine" {
			t.Fatalf("the answer has %+v", c)
		}
		if got, err := config.ReadShared(c.Section); err != nil || got.ControlPlane.Datastore.Path != "/var/lib/kine/state.db" {
			t.Errorf("%+v, %v", got, err)
		}
		if in, err = m4.join(w.token("n1", api.TokenSpec{Guest: true}), "g6", "v3"); err != nil || in.Candidacy != nil {
			t.Errorf("a guest: %+v, %v", in, err)
		}
	})
}

// useUp uses a token once.
func (w *world) useUp(t peer.Token, by *testHost) peer.Token {
	w.t.Helper()
	if _, err := by.join(t, "somebody", "n1"); err != nil {
		w.t.Error(err)
	}
	return t
}

// TestWholeNameAndKey: a host with an invitation for a member's name is refused, though the CA signed its
// certificate, until a person replaces the member.
func TestWholeNameAndKey(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		w.enrolled(4)
		second := w.impostor(n1.dir, "m4", "10.0.0.60")
		for _, h := range w.hosts {
			if h.name != "m4" {
				if err := second.tryPort(h); err == nil {
					t.Errorf("%s lets in another host of a member's name", h.name)
				}
			}
		}
		id, err := peer.Load(second.cfg.Peer.PKIDir)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := n1.agent.trust.HandleEnrol(t.Context(), "n1", trust.EnrolRequest{Node: "m4", Key: id.KeySum()}); err == nil || !strings.Contains(err.Error(), "relevo token create --replace m4") {
			t.Errorf("enrolled: %v", err)
		}
		m4 := w.host("m4")
		if _, err := n1.order(api.Order{Verb: api.VerbReplace, To: "m4", Key: id.KeySum()}); err == nil || !strings.Contains(err.Error(), "is alive") {
			t.Errorf("one that is alive is replaced: %v", err)
		}
		m4.crash()
		w.missed("m4")
		if _, err := n1.order(api.Order{Verb: api.VerbReplace, To: "m4", Key: id.KeySum()}); err != nil {
			t.Fatal(err)
		}
		second.cfg.Join = m4.cfg.Join
		second.boot()
		w.until(2*time.Minute, "the other host is m4", func() bool {
			m, ok := n1.member("m4")
			return ok && m.Status == gossip.Alive && m.Addr == second.ip && second.reaches(n1) == nil
		})
		if err := m4.tryPort(n1); err == nil {
			t.Error("the host that was replaced is let in")
		}
		second.crash()
	})
}

// TestWholeVoterReplaced: a voter is off for long. The member that had no vote gets its vote. A host that has booted since lists the one that is off as well. When that is back, it is in reserve.
func TestWholeVoterReplaced(t *testing.T) {
	founded(t, "n1 n2 n3 v4", func(t *testing.T, w *world) {
		w.steady("n1", 1)
		w.enrolled(4)
		spare := w.voteless()
		var lost *testHost
		for _, h := range w.hosts[1:] {
			if h != spare && !h.isArbiter() {
				lost = h
			}
		}
		n1 := w.host("n1")
		member := func(node string) (m api.Member) {
			v, err := n1.ask().Members(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			for _, x := range v.Members {
				if x.Node == node {
					m = x
				}
			}
			return m
		}
		if m := member(spare.name); m.Voter || !m.Reserve {
			t.Errorf("without a vote: %+v", m)
		}
		lost.crash()
		time.Sleep(quorum.ReplaceAfter - time.Minute)
		if !n1.isVoter(lost.name) {
			t.Errorf("%s has lost its vote too soon", lost.name)
		}
		w.until(3*time.Minute, spare.name+" votes instead", func() bool { return n1.isVoter(spare.name) && !n1.isVoter(lost.name) && len(n1.voters()) == 3 })

		spare.crash()
		spare.boot()
		w.until(time.Minute, "a host that has just booted lists all members", func() bool {
			v, err := spare.ask().Members(t.Context())
			return err == nil && len(v.Members) == 4 && slices.ContainsFunc(v.Members, func(m api.Member) bool {
				return m.Node == lost.name && m.Status == string(gossip.Failed) && strings.HasPrefix(m.Address, lost.ip+":")
			})
		})
		lost.boot()
		w.until(time.Minute, "it is back, in reserve", func() bool { m := member(lost.name); return m.Status == string(gossip.Alive) && m.Reserve && !m.Voter })
		time.Sleep(2 * quorum.ReplaceAfter)
		if m := member(lost.name); !m.Reserve || !n1.isVoter(spare.name) {
			t.Errorf("the votes go to and fro: %+v", m)
		}
		w.undisturbed()
	})
}
