package integration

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
	"relevo.dev/relevo/test/testcluster"
)

// TestJoin: one host grows by tokens to a cluster that survives the loss of its master. Every token that
// must not let a host in is refused with its reason.
func TestJoin(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3 v4", func(t *testing.T, w *testcluster.World) {
		n1, n2, v3, v4 := w.Host("n1"), w.Host("n2"), w.Host("v3"), w.Host("v4")
		for _, h := range []*testcluster.Host{n2, v3, v4} {
			h.Wipe()
		}
		n1.Adopt(7)
		n1.Boot()
		w.Until(time.Minute, "n1 is the master", func() bool { return w.Master() == "n1" && n1.IsArbiter() })

		two := w.Token("n1", api.TokenSpec{Uses: 2, Server: true})
		n2.JoinAndBoot(two, "n1")
		v3.JoinRefused("used-up", useUp(w, two, v3), "v4", "n1")
		v3.JoinAndBoot(w.Token("n1", api.TokenSpec{}), "n1")
		w.Ready("n1", 1)

		// A member that cannot let a host in names one that can.
		late := w.Token("n2", api.TokenSpec{TTL: 60, Node: "v4"})
		v4.JoinRefused("other-name", late, "v5", "v3")
		v4.JoinRefused("name-taken", w.Token("n2", api.TokenSpec{}), "n2", "n1")
		v4.JoinRefused("unknown", peer.NewToken(n1.Identity()), "v4", "n1")
		time.Sleep(61 * time.Second)
		v4.JoinRefused("expired", late, "v4", "n1")
		gone := w.Token("n1", api.TokenSpec{})
		if _, err := n2.Order(api.Order{Verb: api.VerbTokenRevoke, To: gone.ID()}); err != nil {
			t.Error(err)
		}
		v4.JoinRefused("revoked", gone, "v4", "n1")
		_, other := testcluster.FoundCluster(t)
		if _, err := v4.Join(peer.NewToken(other), "v4", "n1"); !errors.Is(err, peer.ErrImpostor) {
			t.Errorf("a token of another cluster: %v", err)
		}
		v4.JoinAndBoot(w.Token("n1", api.TokenSpec{}), "n1", "v3")

		list, err := n2.Ask().Tokens(t.Context())
		var states []string
		for _, k := range list.Tokens {
			states = append(states, k.State)
		}
		if got := strings.Join(states, ", "); err != nil || got != "used up, revoked, good, expired, used up, used up" {
			t.Errorf("%s, %v", got, err)
		}
		n1.Crash()
		w.Follows("n1", 2)
	})
}

// TestJoinAtVoterThatIsBehind: a voter that has not heard of a token does not call it unknown, and the host gets in by another.
func TestJoinAtVoterThatIsBehind(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(4)
		w.Keyed()
		v3, m4 := w.Host("v3"), w.Host("m4")
		w.Cut(v3, w.Host("n1"), true)
		w.Cut(v3, w.Host("n2"), true)
		w.Until(time.Minute, "n1 or n2 is the arbiter", func() bool { return w.Host("n1").IsArbiter() || w.Host("n2").IsArbiter() })
		token := w.Token("n1", api.TokenSpec{})
		m4.Crash()
		m4.Wipe()
		if _, err := m4.Join(token, "m5", "v3"); err != nil {
			t.Error(err)
		}
	})
}

// TestJoinAfterRemoval: a removal changes the gossip key. A host that joins during the change is a
// member afterwards, even if mDNS shows it no other member.
func TestJoinAfterRemoval(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(4)
		n1, m4 := w.Host("n1"), w.Host("m4")
		m4.Crash()
		w.Missed("m4")
		if _, err := n1.Order(api.Order{Verb: api.VerbRemove, To: "m4"}); err != nil {
			t.Fatal(err)
		}
		m4.Wipe()
		in, err := m4.Join(w.Token("n1", api.TokenSpec{}), "m4", "n1")
		if err == nil {
			_, err = in.Install(m4.Config.Peer.PKIDir, m4.Config.Gossip.KeyFile)
		}
		if err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "the gossip key is changed", func() bool {
			g := n1.State().Trust.Gossip
			return g.Stage == 0 && !g.Known && len(g.Keys) == 1
		})
		m4.Boot() // it boots slowly
		w.Until(time.Minute, "m4 is seen again", func() bool {
			return n1.Hears("m4")
		})
	})
}

// TestJoinCandidacy: a host learns from any voter what the master runs, so that it can be a candidate,
// too. A guest does not.
func TestJoinCandidacy(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		n1, m4 := w.Host("n1"), w.Host("m4")
		cp := &n1.Config.Candidate.ControlPlane
		cp.Kind, cp.Units, cp.Datastore.Kind, cp.Datastore.Path = config.KindUnits, []string{"kine.service"}, config.DatastoreKine, "/var/lib/kine/state.db"
		cp.API.URL = "http://127.0.0.1:8080"
		n1.Config.LeaseTTL = 9 * time.Second
		n1.Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		w.Enrolled(4)
		w.Keyed()
		in, err := m4.Join(w.Token("n1", api.TokenSpec{}), "m5", "v3")
		if err != nil {
			t.Fatal(err)
		}
		if in.LeaseTTL != n1.Config.LeaseTTL {
			t.Errorf("the lease_ttl is %v, not the master's", in.LeaseTTL)
		}
		c := in.Candidacy
		if c == nil || c.Node != "n1" || c.Address != n1.IP || len(c.Units) != 1 || c.Units[0].Program != "/usr/local/bin/kine" {
			t.Fatalf("the answer has %+v", c)
		}
		if got, err := config.ReadShared(c.Section); err != nil || got.ControlPlane.Datastore.Path != "/var/lib/kine/state.db" {
			t.Errorf("%+v, %v", got, err)
		}
		if in, err = m4.Join(w.Token("n1", api.TokenSpec{Guest: true}), "g6", "v3"); err != nil || in.Candidacy != nil {
			t.Errorf("a guest: %+v, %v", in, err)
		}
	})
}

// useUp uses a token once.
func useUp(w *testcluster.World, t peer.Token, by *testcluster.Host) peer.Token {
	w.T.Helper()
	if _, err := by.Join(t, "somebody", "n1"); err != nil {
		w.T.Error(err)
	}
	return t
}

// TestNameAndKey: a host with an invitation for a member's name is refused, though the CA signed its
// certificate, until a person replaces the member.
func TestNameAndKey(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		w.Enrolled(4)
		second := w.Impostor(n1.Dir, "m4", "10.0.0.60")
		for _, h := range w.Hosts {
			if h.Name != "m4" {
				if err := second.TryPort(h); err == nil {
					t.Errorf("%s lets in another host of a member's name", h.Name)
				}
			}
		}
		id, err := peer.Load(second.Config.Peer.PKIDir)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := n1.Agent.Trust.HandleEnrol(t.Context(), "n1", trust.EnrolRequest{Node: "m4", Key: id.KeySum()}); err == nil || !strings.Contains(err.Error(), "relevo token create --replace m4") {
			t.Errorf("enrolled: %v", err)
		}
		m4 := w.Host("m4")
		if _, err := n1.Order(api.Order{Verb: api.VerbReplace, To: "m4", Key: id.KeySum()}); err == nil || !strings.Contains(err.Error(), "is alive") {
			t.Errorf("one that is alive is replaced: %v", err)
		}
		m4.Crash()
		w.Missed("m4")
		if _, err := n1.Order(api.Order{Verb: api.VerbReplace, To: "m4", Key: id.KeySum()}); err != nil {
			t.Fatal(err)
		}
		second.Config.Join = m4.Config.Join
		second.Boot()
		w.Until(2*time.Minute, "the other host is m4", func() bool {
			m, ok := n1.Member("m4")
			return ok && m.Status == gossip.Alive && m.Addr == second.IP && second.Reaches(n1) == nil
		})
		if err := m4.TryPort(n1); err == nil {
			t.Error("the host that was replaced is let in")
		}
		second.Crash()
	})
}

// TestVoterReplaced: a voter is off for long. The member that had no vote gets its vote. A host that has booted since lists the one that is off as well. When that is back, it is in reserve.
func TestVoterReplaced(t *testing.T) {
	testcluster.Run(t, "n1 n2 n3 v4", func(t *testing.T, w *testcluster.World) {
		w.LengthenLease()
		w.Found()
		w.Steady("n1", 1)
		w.Enrolled(4)
		spare := w.Voteless()
		var lost *testcluster.Host
		for _, h := range w.Hosts[1:] {
			if h != spare && !h.IsArbiter() {
				lost = h
			}
		}
		n1 := w.Host("n1")
		member := func(node string) (m api.Member) {
			v, err := n1.Ask().Members(t.Context())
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
		if m := member(spare.Name); m.Voter || !m.Reserve {
			t.Errorf("without a vote: %+v", m)
		}
		lost.Crash()
		time.Sleep(quorum.ReplaceAfter - time.Minute)
		if !n1.IsVoter(lost.Name) {
			t.Errorf("%s has lost its vote too soon", lost.Name)
		}
		w.Until(3*time.Minute, spare.Name+" votes instead", func() bool { return n1.IsVoter(spare.Name) && !n1.IsVoter(lost.Name) && len(n1.Voters()) == 3 })

		spare.Crash()
		spare.Boot()
		w.Until(time.Minute, "a host that has just booted lists all members", func() bool {
			v, err := spare.Ask().Members(t.Context())
			return err == nil && len(v.Members) == 4 && slices.ContainsFunc(v.Members, func(m api.Member) bool {
				return m.Node == lost.Name && m.Status == string(gossip.Failed) && strings.HasPrefix(m.Address, lost.IP+":")
			})
		})
		lost.Boot()
		w.Until(time.Minute, "it is back, in reserve", func() bool { m := member(lost.Name); return m.Status == string(gossip.Alive) && m.Reserve && !m.Voter })
		time.Sleep(2 * quorum.ReplaceAfter)
		if m := member(lost.Name); !m.Reserve || !n1.IsVoter(spare.Name) {
			t.Errorf("the votes go to and fro: %+v", m)
		}
		w.Undisturbed()
	})
}

// TestReplacementRevokesSpareTokens: a token for replacing a dead host must not replace its successor.
func TestReplacementRevokesSpareTokens(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(4)
		w.Keyed()
		w.Host("m4").Crash()
		w.Missed("m4")
		replace := api.TokenSpec{Node: "m4", Replace: true}
		spare := w.Token("n1", replace)
		other := w.Token("n1", api.TokenSpec{Node: "v3", Replace: true})
		used := w.Token("n1", replace)
		if _, err := w.Host("m4").Replacement("10.0.0.50", "card").Join(used, "m4", "n1"); err != nil {
			t.Fatal(err)
		}
		list, err := w.Host("n1").Ask().Tokens(t.Context())
		if err != nil || len(list.Tokens) < 3 {
			t.Fatalf("%+v, %v", list, err)
		}
		want := map[string]string{spare.ID(): api.TokenRevoked, other.ID(): "good", used.ID(): "used up"}
		for _, token := range list.Tokens[:3] {
			if token.State != want[token.ID] {
				t.Errorf("%+v, want %s", token, want[token.ID])
			}
		}
		// The advice to stop the member that has the name would not help.
		forLiveMember := w.Token("n1", api.TokenSpec{Node: "v3", Replace: true})
		if _, err := w.Host("n1").Order(api.Order{Verb: api.VerbTokenRevoke, To: forLiveMember.ID()}); err != nil {
			t.Fatal(err)
		}
		w.Host("v3").Replacement("10.0.0.51", "other").JoinRefused(string(quorum.TokenRevoked), forLiveMember, "v3", "n1")
	})
}
