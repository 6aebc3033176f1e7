package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/failover/switchover"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// copyTold waits until gossip says how old the copy of a host is.
func copyTold(w *testcluster.World, name string, want api.CopyAge) {
	w.T.Helper()
	w.Until(time.Minute, "gossip says that the copy of "+name+" is "+string(want), func() bool {
		m, err := w.Host("v4").Ask().Members(w.T.Context())
		return err == nil && slices.ContainsFunc(m.Members, func(m api.Member) bool { return m.Node == name && m.Copy == want })
	})
}

// TestSwitchover: everything is checked before the master stops, the standby proves that it has all
// data, and nothing is lost. A switchover that cannot work is refused with its reason.
func TestSwitchover(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4+", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		d, err := w.Host("v4").Order(api.Order{Verb: api.VerbSwitchover, To: "n3", DryRun: true})
		if err != nil || d.Plan == nil || !d.Plan.Possible || d.Plan.From != "n1" || d.Plan.To != "n3" || d.Plan.Checked == 0 {
			t.Fatalf("the plan is %+v, %v", d.Plan, err)
		}
		for _, want := range []string{"quorum", "pause", "master", "standby", "data", "version", "health"} {
			if !slices.ContainsFunc(d.Plan.Checks, func(c api.Finding) bool { return c.Check == want && c.Result == api.FindingOK }) {
				t.Errorf("no check %q is ok in %+v", want, d.Plan.Checks)
			}
		}
		time.Sleep(time.Minute)
		if w.Master() != "n1" || n1.Term() != 1 {
			t.Fatal("a dry run moved the mastership")
		}
		last, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.Host("v4").Order(api.Order{Verb: api.VerbSwitchover, To: "n3", Why: "test"}); err != nil {
			t.Fatal(err)
		}
		m := w.Follows("n1", 2)
		if m.Name != "n3" || !testcluster.HasRow(m.Data().Rows, last) {
			t.Errorf("%s follows, with %v", m.Name, m.Data().Rows)
		}
		if r := m.LastChange().Reason; !strings.Contains(r, "switchover asked for by ann@v4: test") || !strings.Contains(r, "n3 has everything: revision") || m.LastChange().Automatic || !m.LastChange().Released {
			t.Errorf("the history says %+v", m.LastChange())
		}
		w.Ready("n3", 2)
		copyTold(w, "n1", api.CopyFresh)
		// Each reason against a switchover is found before the master stops.
		n1.FreezeCopy()
		copyTold(w, "n1", api.CopyStale)
		if _, err := w.Host("n3").Write(); err != nil {
			t.Fatal(err)
		}
		w.Host("n2").Crash()
		w.Until(time.Minute, "there is an arbiter again", func() bool {
			_, err := w.Host("n3").Agent.Mastership.Forecast(w.T.Context())
			return err == nil
		})
		for _, tt := range []struct{ to, want string }{{"n9", `no host is called "n9": choose one of n1`}, {"v4", "v4: the arbiter does not hear of it"}, {"n2", "n2"}} {
			if _, err := w.Host("v4").Order(api.Order{Verb: api.VerbSwitchover, To: tt.to}); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("switchover to %s: %v", tt.to, err)
			}
		}
		for _, o := range []api.Order{{Verb: api.VerbFailover, To: "n9"}, {Verb: api.VerbStepDown, To: "n9", Force: true}, {Verb: api.VerbRemove, To: "n9"}} {
			if _, err := w.Host("v4").Order(o); err == nil || !strings.Contains(err.Error(), `no host is called "n9": choose one of n1`) {
				t.Errorf("%s of an unknown host: %v", o.Verb, err)
			}
		}
		if d, err := w.Host("v4").Order(api.Order{Verb: api.VerbSwitchover, To: "n9", DryRun: true}); err != nil || d.Plan == nil || d.Plan.Possible {
			t.Errorf("a dry run to an unknown host: %+v, %v", d.Plan, err)
		}
		n1.FreezeCopy(1, 2, 3)
		if _, err := w.Host("v4").Order(api.Order{Verb: api.VerbSwitchover, To: "n1"}); err == nil || !strings.Contains(err.Error(), "differs") {
			t.Errorf("switchover to a copy that differs: %v", err)
		}
		if w.Master() != "n3" {
			t.Errorf("after refusals the master is %q", w.Master())
		}
	})
}

// TestOrdersWithoutQuorum: an order that needs a quorum says that there is none, and what to do.
func TestOrdersWithoutQuorum(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n3 := w.Host("n3")
		w.Until(time.Minute, "three vote", func() bool { return len(n3.Voters()) == 3 })
		w.Host("n1").Crash()
		if _, err := n3.Order(api.Order{Verb: api.VerbSwitchover, To: "n3"}); err == nil || !strings.Contains(err.Error(), "the master, n1, does not answer: `relevo status`") {
			t.Errorf("switchover from a lost master: %v", err)
		}
		w.Host("n2").Crash()
		w.Until(time.Minute, "there is no arbiter", func() bool { return n3.Arbiter() == "" })
		for _, v := range []api.Verb{api.VerbSwitchover, api.VerbFailover, api.VerbPause, api.VerbRemove, api.VerbTokenCreate} {
			_, err := n3.Order(api.Order{Verb: v, To: "n1"})
			if err == nil || !strings.Contains(err.Error(), "there is no quorum") || !strings.Contains(err.Error(), "`relevo members` shows which voters are missing: switch them on") || strings.Contains(err.Error(), "/v1/") {
				t.Errorf("%s: %v", v, err)
			}
		}
	})
}

// TestSwitchoverCaughtUp: a standby that was late and caught up a moment ago is accepted, though the
// last report to the arbiter says otherwise.
func TestSwitchoverCaughtUp(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n1, n3 := w.Host("n1"), w.Host("n3")
		for i := range 5 {
			w.Cut(n1, n3, true)
			time.Sleep(20*time.Second + time.Duration(i)*300*time.Millisecond)
			w.Cut(n1, n3, false)
			w.Until(time.Minute, "n3 has caught up", func() bool {
				p := n3.Agent.Host.Follower.Position()
				return p.FreshAt > 0 && n3.Agent.Cluster.Clock()-p.FreshAt < time.Second
			})
			d, err := w.Host("n3").Order(api.Order{Verb: api.VerbSwitchover, To: "n3", DryRun: true})
			if err != nil || d.Plan == nil || !d.Plan.Possible {
				t.Errorf("%d: %+v, %v", i, d.Plan, err)
			}
		}
	})
}

// TestSwitchoverBack: a host that was the master a moment ago gets the term that is given back for it, and
// the third host does not.
func TestSwitchoverBack(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		w.Host("n3").BecomeArbiter() // one arbiter hears every release
		for i, to := range []string{"n2", "n1", "n2"} {
			w.Until(time.Minute, "the switchover to "+to+" is accepted", func() bool {
				_, err := w.Host("n3").Order(api.Order{Verb: api.VerbSwitchover, To: to})
				return err == nil
			})
			if m := w.Follows("", uint64(i+2)); m.Name != to {
				t.Fatalf("%s follows, and %s was asked for: %s", m.Name, to, m.LastChange().Reason)
			}
		}
	})
}

// TestSwitchoverAfterRestart: a standby whose agent has just started has not heard yet who the master is.
func TestSwitchoverAfterRestart(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n2 := w.Host("n2")
		n2.Shutdown()
		n2.Boot()
		var found []api.Finding
		if err := w.Host("n1").Port().PostJSON(t.Context(), "n2", switchover.PathTarget, map[string]any{"term": 1}, &found); err != nil || len(found) == 0 {
			t.Errorf("a standby that has just started: %+v, %v", found, err)
		}
	})
}

// TestSwitchoverAfterUpgrade: a standby whose agent has just started, and has caught up, keeps the term that it gets.
func TestSwitchoverAfterUpgrade(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		foundWithLease(w, 30*time.Second, "v3")
		n2 := w.Host("n2")
		defer busyCard(n2)() // so that it is no storer
		n2.Shutdown()
		w.Host("n1").RequestFor(2 * time.Second)
		n2.Boot()
		w.Until(time.Minute, "the switchover is accepted", func() bool {
			_, err := w.Host("v3").Order(api.Order{Verb: api.VerbSwitchover, To: "n2"})
			return err == nil
		})
		w.Follows("n1", 2)
	})
}

// TestSwitchoverFails: the standby is lost when the master has stopped, and no other has all data. The
// old master goes on, and has lost nothing.
func TestSwitchoverFails(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4+", func(t *testing.T, w *testcluster.World) {
		n1, n2, n3 := w.Host("n1"), w.Host("n2"), w.Host("n3")
		n3.FreezeCopy() // its copy is not old enough yet to rule it out
		last, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		w.Until(10*time.Second, "n2 has it", func() bool { return n2.CopyRevision() >= last })
		if _, err := w.Host("v4").Order(api.Order{Verb: api.VerbSwitchover, To: "n2"}); err != nil {
			t.Fatal(err)
		}
		n2.Crash()
		w.Until(2*time.Minute, "n1 is the master again", func() bool {
			return w.Master() == "n1" && n1.Phase() == lease.Master && n1.Term() > 1
		})
		if got := n1.Term(); got != 2 {
			t.Errorf("it is the master in term %d", got)
		}
		if !testcluster.HasRow(n1.Data().Rows, last) {
			t.Errorf("it lost %d: %v", last, n1.Data().Rows)
		}
		if r := n1.LastChange().Reason; !strings.Contains(r, "so n1 goes on") {
			t.Errorf("the history says %q", r)
		}
	})
}

// TestSwitchoverAnother: the same, but a third host has all data and becomes the master.
func TestSwitchoverAnother(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4+", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		last, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.Host("v4").Order(api.Order{Verb: api.VerbSwitchover, To: "n2"}); err != nil {
			t.Fatal(err)
		}
		w.Host("n2").Crash()
		m := w.Follows("n1", 2)
		if m.Name != "n3" || !testcluster.HasRow(m.Data().Rows, last) {
			t.Errorf("%s follows, with %v", m.Name, m.Data().Rows)
		}
	})
}

// TestOrderlyStop: when the agent of the master is stopped, a standby takes over without losing a write,
// and sooner than a lease ends.
func TestOrderlyStop(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		last, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		asked := time.Now()
		n1.Shutdown()
		m := w.Follows("n1", 2)
		if d := time.Since(asked); d > 5*time.Second {
			t.Errorf("a planned change took %v of fake time", d)
		}
		if !testcluster.HasRow(m.Data().Rows, last) {
			t.Errorf("the last write, %d, is lost: %v", last, m.Data().Rows)
		}
		if m.LastChange().Automatic {
			t.Error("a planned change counts as a failover")
		}
		n1.Boot()
		w.Ready(m.Name, 2)
	})
}

// TestSwitchoverOfLargeRows: an order from another host gets its answer, however slowly the copy is compared.
func TestSwitchoverOfLargeRows(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
		for range 200 {
			if _, err := n1.Write(); err != nil {
				t.Fatal(err)
			}
		}
		w.Ready("n1", 1)
		n2.Set(func() { n2.PerRow = time.Minute })
		v3.RefusesOrder(api.Order{Verb: api.VerbSwitchover}, "n2 has not compared")
		n2.Set(func() { n2.PerRow = 100 * time.Millisecond })
		if d := v3.MustOrder(api.Order{Verb: api.VerbSwitchover}); !strings.Contains(fmt.Sprint(d.Plan.Checks), "the newest part is equal") {
			t.Errorf("the plan is %+v", d.Plan)
		}
		w.Follows("n1", 2)
	})
}
