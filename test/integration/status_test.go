package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/ops"
	"relevo.dev/relevo/test/testcluster"
)

// TestWithoutRaft: raft does not replicate to a host that is neither voter nor candidate. A person there
// sees the same cluster as on any other host.
func TestWithoutRaft(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		w.AsOfRelease9() // Otherwise a host that takes orders has the log.
		w.Found()
		m4 := w.Host("m4")
		if m4.Agent.Cluster.ReceivesRaftLog() {
			t.Fatal("raft replicates to m4: this proves nothing")
		}
		if g, err := m4.Agent.Ops.HandleGranted(t.Context(), "n1", ops.GrantRequest{Name: "laptop", Serial: "1"}); err == nil {
			t.Errorf("m4 answers for an access that it does not know: %+v", g)
		}
		sees := func(master string, online, standbys int) func() bool {
			return func() bool {
				s, err := m4.Ask().Status(t.Context())
				return err == nil && s.Master != nil && s.Master.Node == master && s.Master.HasWorkingAPI() && !s.Master.Since.IsZero() &&
					s.Quorum.HaveQuorum && s.Quorum.Voters == 3 && s.Quorum.Online == online && s.Term == s.Master.Term && len(s.Standbys) == standbys
			}
		}
		w.Until(time.Minute, "m4 sees the master and the voters", sees("n1", 3, 1))
		s, err := m4.Ask().Status(t.Context())
		if err != nil || !s.Failover.Possible {
			t.Errorf("%+v, %v", s.Failover, err)
		}
		for _, p := range s.Problems {
			if p.Severity == api.Critical {
				t.Errorf("all is well, and m4 says: %s (%s)", p.What, p.Why)
			}
		}
		ms, err := m4.Ask().Members(t.Context())
		voters, arbiters := 0, 0
		for _, m := range ms.Members {
			if m.Voter {
				voters++
			}
			if m.Arbiter {
				arbiters++
			}
		}
		if err != nil || voters != 3 || arbiters != 1 {
			t.Errorf("%d voters and %d arbiters: %+v, %v", voters, arbiters, ms, err)
		}
		if line := m4.Agent.Membership.Line(); !strings.Contains(line, "n1 is the master") || strings.Contains(line, "no quorum") {
			t.Error(line)
		}
		for _, f := range m4.Ask().Metrics() {
			if slices.Contains([]string{"relevo_term", "relevo_quorum", "relevo_paused", "relevo_voters"}, f.Name) && len(f.Samples) > 0 {
				t.Errorf("m4 does not know %s, and shows %v", f.Name, f.Samples)
			}
		}
		told := func(term uint64, holder string) {
			t.Helper()
			h, err := m4.Ask().History(t.Context())
			if err != nil || len(h.Changes) != int(term) || h.Changes[0].Holder != holder || h.Changes[0].Term != term {
				t.Errorf("the history: %+v, %v", h, err)
			}
			e, err := m4.Ask().Explain(t.Context(), 0)
			if err != nil || e.Term != term || e.Change == nil || e.Change.Holder != holder || e.Arbiter == "" || len(e.Timeline) == 0 {
				t.Errorf("explain: %+v, %v", e, err)
			}
			if _, err := m4.Ask().Explain(t.Context(), 9); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("it has terms 1 to %d", term)) {
				t.Errorf("explain of a term that never was: %v", err)
			}
			boards, err := m4.Ask().Health(t.Context())
			if err != nil || len(boards.Nodes) != 4 || !slices.ContainsFunc(boards.Nodes, func(n api.NodeHealth) bool { return n.Role == api.RoleMaster && n.Node == holder && n.Report != nil }) {
				t.Errorf("the hosts: %+v, %v", boards, err)
			}
		}
		told(1, "n1")
		if f := findingOf(m4, "ports"); f.Result != api.FindingOK {
			t.Errorf("the doctor: %+v", f)
		}
		if d, err := m4.Order(api.Order{Verb: api.VerbSwitchover, DryRun: true}); err != nil || d.Plan == nil || d.Plan.From != "n1" || d.Plan.To != "n2" {
			t.Errorf("a switchover from here: %+v, %v", d, err)
		}
		if _, err := m4.Order(api.Order{Verb: api.VerbVerify, To: "n1"}); err == nil || !strings.Contains(err.Error(), "is the master") {
			t.Errorf("the master's copy is compared: %v", err)
		}
		if got, err := m4.Agent.Cluster.AgreedView(t.Context()); err != nil || !slices.Equal(m4.Agent.Cluster.Standbys(got), []string{"n2"}) {
			t.Errorf("the standbys: %v, %v", m4.Agent.Cluster.Standbys(got), err)
		}
		w.Host("n1").Crash()
		next := w.Follows("n1", 2)
		w.Until(time.Minute, "m4 sees the next master", sees(next.Name, 2, 0))
		w.Missed("n1")
		told(2, next.Name)

		for _, h := range w.Hosts {
			if h != m4 {
				h.Crash()
			}
		}
		w.Until(3*time.Minute, "m4 is alone", func() bool {
			return !slices.ContainsFunc(m4.Members(), func(m gossip.Member) bool { return m.Node != "m4" && m.Status == gossip.Alive })
		})
		if _, err := m4.Ask().History(t.Context()); err == nil || !strings.Contains(err.Error(), "this host keeps no history") {
			t.Errorf("a history without any other member: %v", err)
		}
	})
}

// TestDoctor: the other members try the ports of a host, and the doctor says which of them does not
// answer.
func TestDoctor(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.Ready("n1", 1)
		n1 := w.Host("n1")
		look := func() map[string]api.Finding {
			t.Helper()
			out := map[string]api.Finding{}
			for _, f := range n1.Doctor() {
				out[f.Check] = f
			}
			return out
		}
		for check, f := range look() {
			want := api.FindingOK
			if check == "machine-id" || check == "lease" { // these hosts have none, and the master is new
				want = api.FindingUnknown
			}
			if f.Result != want {
				t.Errorf("all is well, and %s is %+v", check, f)
			}
		}
		notCompared := func() {
			t.Helper()
			found := look()
			for _, check := range []string{"MTU", "clocks", "versions"} {
				if f := found[check]; f.Result != api.FindingUnknown || !strings.Contains(f.What, "v3") || f.Do == "" {
					t.Errorf("%s without an answer of v3: %+v", check, f)
				}
			}
		}
		// A host that is cut off, before gossip has lost it.
		w.Isolate(w.Host("v3"), true)
		if f := look()["ports"]; f.Result != api.FindingWrong || !strings.Contains(f.What, "v3 does not answer") || f.Do == "" {
			t.Errorf("%+v", f)
		}
		notCompared()
		time.Sleep(time.Minute) // until gossip has lost it
		if f := look()["ports"]; f.Result != api.FindingOK || !strings.Contains(f.What, "n2 reached this host") {
			t.Errorf("a lost member is asked: %+v", f)
		}
		notCompared()
	})
}

// TestDoctorReportsInParts: a host that is cut off holds back only the findings that need its answer.
func TestDoctorReportsInParts(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.Ready("n1", 1)
		w.Isolate(w.Host("v3"), true)
		begin := time.Now()
		known := map[string]time.Duration{}
		w.Host("n1").Ask().Doctor(t.Context(), func(more ...api.Finding) {
			for _, f := range more {
				known[f.Check] = time.Since(begin)
			}
		})
		if waited, ok := known["pod failover"]; !ok || waited > 0 || known["quorum"] == 0 || known["quorum"] >= known["ports"] {
			t.Errorf("the findings came after %v", known)
		}
	})
}

// TestTermWithoutQuorum: raft replays its log only with a quorum. A host that starts without one still
// names the last master that it knew.
func TestTermWithoutQuorum(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		if _, err := w.Host("n1").Order(api.Order{Verb: api.VerbSwitchover, To: "n2"}); err != nil {
			t.Fatal(err)
		}
		w.Steady("n2", 2)
		for _, h := range w.Hosts {
			h.Crash()
		}
		for _, name := range []string{"v3", "n1"} {
			h := w.Host(name)
			h.Boot()
			time.Sleep(10 * time.Second)
			s, err := h.Ask().Status(t.Context())
			if err != nil || s.Term != 2 || s.Master == nil || s.Master.Node != "n2" || s.Master.Term != 2 || s.Master.State != api.MasterUnknown {
				t.Errorf("%s: term %d, master %+v, %v", name, s.Term, s.Master, err)
			}
			h.Crash()
		}
	})
}
