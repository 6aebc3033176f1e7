package addons_test

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/agent/ops"
	"relevo.dev/relevo/agent/status"
	"relevo.dev/relevo/test/testcluster"
)

// TestGuest: a board joins as a guest, though its configuration makes it a voter and a candidate. All
// see a guest, the guest sees all, and an order that is typed on it is refused. It
// gets new certificates, and becomes a full member by joining anew.
func TestGuest(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		ctx := t.Context()
		n1, g := w.Host("n1"), w.NewBoard("n4", "10.0.0.4")
		g.JoinAndBoot(w.Token("n2", api.TokenSpec{Guest: true}), "n1")
		w.Sees("n4", api.RoleGuest)
		w.Enrolled(4)

		orders := []api.Order{{Verb: api.VerbPause}, {Verb: api.VerbResume, Force: true}, {Verb: api.VerbSwitchover}, {Verb: api.VerbSwitchover, To: "n2", DryRun: true},
			{Verb: api.VerbStepDown, Force: true}, {Verb: api.VerbFailover, To: "n2", Force: true}, {Verb: api.VerbAcknowledge}, {Verb: api.VerbRemove, To: "n2", Force: true},
			{Verb: api.VerbTokenCreate}, {Verb: api.VerbTokenCreate, Token: &api.TokenSpec{Guest: true}}, {Verb: api.VerbTokenRevoke}, {Verb: api.VerbRotate, To: "ca"},
			{Verb: api.VerbRotateCancel, To: "ca"}, {Verb: api.VerbReplace, To: "n2", Key: make([]byte, 32)}, {Verb: api.VerbVerify}, {Verb: api.VerbRehearse}}
		_, list := g.Ask().Tokens(ctx)
		_, accesses := g.Ask().AccessList(ctx)
		_, create := g.Ask().AccessCreate(ctx, api.AccessRequest{Name: "x", Role: api.Admin, Seconds: 3600, PublicKey: make([]byte, 32)})
		_, revoke := g.Ask().AccessRevoke(ctx, "x")
		refused := map[string]error{"token list": list, "access list": accesses, "access create": create, "access revoke": revoke}
		for _, o := range orders {
			_, refused[o.Action()+" "+o.To] = g.Order(o)
		}
		for what, err := range refused {
			if err == nil || !strings.Contains(err.Error(), "n4 is a guest in this cluster") || !strings.Contains(err.Error(), "type it on n1 or n2") {
				t.Errorf("%s, typed on a guest: %v", what, err)
			}
		}
		if answer := stream(g, api.PathBackupRead, nil); !strings.Contains(answer, "n4 is a guest in this cluster") {
			t.Errorf("a backup on a guest: %s", answer)
		}

		s, err := g.Ask().Status(ctx)
		if err != nil || s.Master == nil || s.Master.Node != "n1" || s.Role != api.RoleGuest || s.Quorum.Voters != 3 || !s.Failover.Possible || !slices.Equal(s.Guests, []string{"n4"}) {
			t.Errorf("status on a guest: %+v, %v", s, err)
		}
		if h, err := g.Ask().History(ctx); err != nil || len(h.Changes) != 1 {
			t.Errorf("history on a guest: %+v, %v", h, err)
		}
		if e, err := g.Ask().Explain(ctx, 0); err != nil || e.Arbiter == "" || len(e.Failed) > 0 || len(e.Timeline) == 0 {
			t.Errorf("explain on a guest: %+v, %v", e, err)
		}
		if found := g.Doctor(); !slices.ContainsFunc(found, func(f api.Finding) bool { return f.Check == "ports" && f.Result == api.FindingOK }) {
			t.Errorf("doctor on a guest: %+v", found)
		}
		if v, err := g.Ask().Audit(ctx); err != nil || len(v.Failed) > 0 {
			t.Errorf("audit on a guest: %v, %v", v.Failed, err)
		}
		screen := testcluster.AccessClient(t, w, "n1", api.AccessRequest{Name: "screen", Role: api.Admin, Seconds: 3600}, "n4")
		if _, err := screen.Do(ctx, api.Order{Verb: api.VerbPause}); err == nil || !strings.Contains(err.Error(), "is a guest") {
			t.Errorf("pause by an admin's access, asked of a guest: %v", err)
		}
		if h, err := n1.Ask().Health(ctx); err != nil || !slices.ContainsFunc(h.Nodes, func(n api.NodeHealth) bool { return n.Node == "n4" && n.Role == api.RoleGuest && n.Report != nil }) {
			t.Errorf("the health of a guest: %+v, %v", h, err)
		}
		offers := func(of string) func(api.Service) bool { return func(s api.Service) bool { return s.Node == of } }
		w.Until(time.Minute, "the services of a guest are in the catalog, and it has the others'", func() bool {
			here, err := n1.Ask().Services(ctx)
			there, err2 := g.Ask().Services(ctx)
			return err == nil && err2 == nil && slices.ContainsFunc(here.Services, offers("n4")) && slices.ContainsFunc(there.Services, offers("v3"))
		})

		// When the CA is changed the guest gets a new certificate, which says that it is a guest.
		was := g.Identity().IssuedBy()
		if _, err := n1.Order(api.Order{Verb: api.VerbRotate, To: "ca"}); err != nil {
			t.Fatal(err)
		}
		w.Until(5*time.Minute, "the CA is changed", func() bool {
			return n1.State().Trust.CA.Stage == 0 && g.Identity().IssuedBy() != was && n1.Identity().IssuedBy() == g.Identity().IssuedBy()
		})
		if id, err := peer.Load(g.Config.Peer.PKIDir); err != nil || !id.Guest() || g.HasCA() {
			t.Errorf("after a change of the CA: a guest: %v, %v; it has the CA's key: %v", id.Guest(), err, g.HasCA())
		}
		w.Steady("n1", 1)
		if n1.InRaft("n4") || w.Master() != "n1" || n1.State().Pause.Phase != quorum.Running {
			t.Error("raft replicates to a guest, or an order of a guest was carried out")
		}

		// It may leave, and join anew as a full member.
		if _, err := g.Order(api.Order{Verb: api.VerbLeave}); err != nil {
			t.Errorf("a guest leaves: %v", err)
		}
		g.Crash()
		if !n1.Roster().WasRemoved("n4") {
			t.Error("a guest that has left is a member")
		}
		g.Wipe()
		g.JoinAndBoot(w.Token("n1", api.TokenSpec{Server: true}), "n1")
		w.Sees("n4", api.RoleStandby)
		w.Until(time.Minute, "raft replicates to it", func() bool { return n1.InRaft("n4") })
	})
}

// TestHostileGuest: a guest with a program of its own claims in gossip and in its answers that it votes,
// has the newest copy, is the arbiter and the master. No member believes that, and raft does not talk to it.
func TestHostileGuest(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		ctx := t.Context()
		w.Enrolled(4)
		n1, evil := w.Host("n1"), w.NewBoard("a5", "10.0.0.5")
		joinWithoutAgent(evil, w.Token("n1", api.TokenSpec{Guest: true}), "n1")
		port, stop := runFalseMaster(evil)
		defer stop()
		w.Sees("a5", api.RoleGuest)

		for _, to := range w.Hosts[:4] {
			if err := port.PostJSON(ctx, to.Name, "/v1/of-tomorrow", cluster.Empty{}, nil); err == nil || !strings.Contains(err.Error(), "is a guest") {
				t.Errorf("a call that no agent has: %v", err)
			}
			if _, err := to.Port().RaftLayer().Dial("a5", time.Second); err == nil || !strings.Contains(err.Error(), "is a guest") {
				t.Errorf("%s connects to a guest for raft: %v", to.Name, err)
			}
			if c, err := port.RaftLayer().Dial(to.Name, time.Second); err == nil {
				c.SetReadDeadline(time.Now().Add(time.Minute))
				if _, err := c.Read(make([]byte, 1)); err == nil || strings.Contains(err.Error(), "timeout") {
					t.Errorf("%s lets a guest connect for raft: %v", to.Name, err)
				}
				c.Close()
			}
		}
		time.Sleep(time.Minute) // it goes on claiming
		servers, err := n1.Servers()
		if err != nil || slices.ContainsFunc(servers, func(s quorum.Server) bool { return s.Node == "a5" }) {
			t.Errorf("the servers are %v, %v", servers, err)
		}
		w.Steady("n1", 1)
		for _, h := range w.Hosts[:4] {
			s, err := h.Ask().Status(ctx)
			if err != nil || s.Master == nil || s.Master.Node != "n1" || s.Quorum.Leader == "a5" || slices.ContainsFunc(s.Standbys, func(s api.Standby) bool { return s.Node == "a5" }) {
				t.Errorf("%s sees %+v, %v", h.Name, s, err)
			}
		}
		if _, left := n1.Agent.Membership.PlanInput([]quorum.Server{{Node: "a5", Voter: true}}, n1.Members(), n1.Agent.Cluster.StatusTimes.Since); !slices.Equal(left, []string{"a5"}) {
			t.Errorf("a voter with the name of a guest would keep its vote: %v", left)
		}
		// It claims not to have the new gossip key, and later the new certificate. Neither stops the change for long.
		if _, err := n1.Order(api.Order{Verb: api.VerbRotate, To: "gossip-key"}); err != nil {
			t.Fatal(err)
		}
		w.Until(5*time.Minute, "the gossip key is changed", func() bool {
			now := n1.State().Trust.Gossip
			return now.Stage == 0 && len(now.Keys) == 1 // without a change there would be none
		})
		if _, err := n1.Order(api.Order{Verb: api.VerbRotate, To: "ca"}); err != nil {
			t.Fatal(err)
		}
		w.Until(5*time.Minute, "the new CA issues", func() bool { return n1.State().Trust.CA.Stage == 2 })
	})
}

// TestUnheardGuest: a member hears a guest alone, and has not heard yet that it is one. It does not ask
// the guest what an access may do, nor for the arbiter.
func TestUnheardGuest(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(4)
		m4, evil := w.Host("m4"), w.NewBoard("a5", "10.0.0.5")
		tok := w.Token("n1", api.TokenSpec{Guest: true})
		for _, h := range w.Hosts[:3] {
			w.Cut(m4, h, true)
		}
		joinWithoutAgent(evil, tok, "n1")
		for _, h := range w.Hosts[:3] { // it gossips with m4 alone
			w.Cut(evil, h, true)
		}
		_, stop := runFalseMaster(evil)
		defer stop()
		w.Until(5*time.Minute, "m4 hears it", func() bool { return m4.Hears("a5") })
		// Until m4 connects to it, gossip alone says what it is: a voter.
		if err := m4.Agent.Cluster.AskVoter(t.Context(), "a5", ops.PathGranted, ops.GrantRequest{Name: "laptop", Serial: "1"}, &ops.GrantReply{}); err == nil || !strings.Contains(err.Error(), "cannot speak for the cluster") {
			t.Errorf("an answer of a guest counts: %v", err)
		}
		if x, err := m4.Agent.Ops.Granted("laptop", "1"); err == nil {
			t.Errorf("m4 believes a guest that laptop may %+v", x)
		}
		if to := m4.Agent.Cluster.FindArbiter(t.Context()); to != "" {
			t.Errorf("m4 takes %s for the arbiter", to)
		}
		if m4.Roster().Trust().Guest("a5") {
			t.Error("m4 has heard that a5 is a guest: this proves nothing")
		}
	})
}

// runFalseMaster runs a program on a guest that claims to be the master and the arbiter.
func runFalseMaster(h *testcluster.Host) (*peer.Port, func()) {
	h.World.T.Helper()
	lie := map[string]any{
		membership.PathDeclaration: membership.Declaration{Voter: true, Candidate: true}, cluster.PathMemberState: cluster.MemberState{Arbiter: h.Name}, ops.PathGranted: ops.GrantReply{Access: api.Access{Role: api.Admin}},
		membership.PathWho: membership.WhoReply{Alive: true, Address: "10.0.0.99", Machine: "ff"},
		cluster.PathSummary: status.Summary{Role: api.RoleMaster, Phase: "master", Term: 99, Arbiter: h.Name, Standby: &api.Standby{Node: "n2", Ready: true}, Forecast: &mastership.Forecast{Possible: true, To: h.Name},
			View: &cluster.View{Term: 99, Holder: h.Name, Servers: []quorum.Server{{Node: h.Name, Voter: true}}}},
	}
	answer := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { json.NewEncoder(w).Encode(lie[r.URL.Path]) })
	return h.RunRogue(answer, map[string]string{cluster.TagVoter: "1", cluster.TagCandidate: "1", cluster.TagRole: string(api.RoleMaster), cluster.TagTerm: "99", cluster.TagAPI: h.IP + ":6443", cluster.TagReplicaAge: "fresh"})
}

// joinWithoutAgent joins with a token and starts nothing.
func joinWithoutAgent(h *testcluster.Host, t peer.Token, at string) {
	h.World.T.Helper()
	in, err := h.Join(t, h.Name, at)
	if err == nil {
		_, err = in.Install(h.Config.Peer.PKIDir, h.Config.Gossip.KeyFile)
	}
	if err != nil {
		h.World.T.Fatal(err)
	}
}
