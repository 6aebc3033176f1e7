package integration

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/status"
	"relevo.dev/relevo/test/testcluster"
)

// TestAdoption: relevo takes over a running control plane without starting it anew.
func TestAdoption(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		starts := 0
		for _, l := range w.Story() {
			if strings.Contains(l, "runs the control plane") {
				starts++
			}
		}
		if starts != 1 {
			t.Errorf("adoption started the control plane anew")
		}
		if got := w.Host("n2").State(); got.Term != 1 || got.Holder != "n1" {
			t.Errorf("n2 has %+v", got)
		}
	})
}

// TestPowerCut: the master loses power. A standby takes over in time, with all data and revisions ahead,
// and the old master comes back as a standby.
func TestPowerCut(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		rev, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		w.Until(10*time.Second, "the standbys have it", func() bool {
			return w.Host("n2").CopyRevision() >= rev && w.Host("n3").CopyRevision() >= rev
		})
		n1.Crash()
		cut := time.Now()
		m := w.Follows("n1", 2)
		// A lease of 6 s, the time to notice, and 1 s to start this control plane.
		if d := time.Since(cut); d > 12*time.Second {
			t.Errorf("a failover took %v of fake time", d)
		}
		if !testcluster.HasRow(m.Data().Rows, rev) {
			t.Errorf("%s serves without revision %d: %v", m.Name, rev, m.Data().Rows)
		}
		if m.Data().Last() < rev+1_000_000 {
			t.Errorf("revisions did not jump: %v", m.Data().Rows)
		}
		// The old master comes back: as a standby, with the new data.
		n1.Boot()
		w.Until(time.Minute, "n1 follows", func() bool { return n1.CopyRevision() == m.Data().Last() })
		w.Ready(m.Name, 2)
		if n1.Phase() != lease.Standby {
			t.Errorf("n1 is %v", n1.Phase())
		}
	})
}

// TestMasterCutOff: the master's cable is pulled. It stops by itself before a standby takes over, and
// follows when the cable is back.
func TestMasterCutOff(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		w.Isolate(n1, true)
		w.Until(10*time.Second, "n1 stops by itself", func() bool { return w.Master() == "" })
		m := w.Follows("n1", 2)
		w.Isolate(n1, false)
		w.Ready(m.Name, 2)
		w.Until(time.Minute, "n1 is a standby", func() bool { return n1.Phase() == lease.Standby })
	})
}

// TestStubbornUnits: units that ignore being asked to stop are killed before the lease ends.
func TestStubbornUnits(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		w.Host("n1").IgnoreStops()
		w.Isolate(w.Host("n1"), true)
		w.Follows("n1", 2)
	})
}

// TestMinority: a host that is alone promotes nobody. When the network is back, the former master goes
// on.
func TestMinority(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		for _, h := range w.Hosts {
			w.Isolate(h, true)
		}
		w.Until(10*time.Second, "n1 stops by itself", func() bool { return w.Master() == "" })
		time.Sleep(10 * time.Minute)
		if m := w.Master(); m != "" {
			t.Errorf("%s runs the control plane alone", m)
		}
		for _, h := range w.Hosts {
			w.Isolate(h, false)
		}
		// All were alive, so the former master goes on: its data is the newest.
		w.Ready("n1", 1)
	})
}

// TestAgentKilled: the master's control plane goes on while its agent is started anew. If the agent does
// not come back, the fence stops the control plane.
func TestAgentKilled(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		story := len(w.Story())
		n1.Kill()
		n1.Boot()
		time.Sleep(n1.Config.LeaseTTL) // the lease of the old agent ends
		w.Ready("n1", 1)
		for _, l := range w.Story()[story:] {
			if strings.Contains(l, "control plane") {
				t.Errorf("the control plane was disturbed: %s", l)
			}
		}
		// If the agent does not come back, the fence stops the control plane.
		n1.Kill()
		w.Until(10*time.Second, "the fence stops the units", func() bool { return w.Master() == "" })
		w.Follows("n1", 2)
	})
}

// TestBlackout: all hosts lose power. The standbys boot first, and wait for the old master, whose data
// is the newest.
func TestBlackout(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4", func(t *testing.T, w *testcluster.World) {
		rev, err := w.Host("n1").Write()
		if err != nil {
			t.Fatal(err)
		}
		for _, h := range w.Hosts {
			h.Crash()
		}
		// The standbys are quicker to boot than the master.
		for _, name := range []string{"n3", "v4", "n2"} {
			w.Host(name).Boot()
			time.Sleep(2 * time.Second)
			if h, err := testcluster.Component[*status.Reporter](w.Host(name)).History(t.Context()); err == nil && len(h.Changes) == 0 {
				t.Errorf("%s claims that there has been no master", name)
			}
		}
		time.Sleep(20 * time.Second)
		if m := w.Master(); m != "" {
			t.Errorf("%s did not wait for the host with the newest data", m)
		}
		w.Host("n1").Boot()
		w.Ready("n1", 1)
		if !testcluster.HasRow(w.Host("n1").Data().Rows, rev) {
			t.Error("data lost")
		}
	})
}

// TestBlackoutWithoutMaster: the same, but the old master stays off. After a while the best copy takes
// over.
func TestBlackoutWithoutMaster(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		rev, err := w.Host("n1").Write()
		if err != nil {
			t.Fatal(err)
		}
		w.Until(10*time.Second, "the standbys have it", func() bool { return w.Host("n2").CopyRevision() >= rev && w.Host("n3").CopyRevision() >= rev })
		for _, h := range w.Hosts {
			h.Crash()
		}
		w.Host("n2").Boot()
		w.Host("n3").Boot()
		m := w.Follows("n1", 2)
		if !testcluster.HasRow(m.Data().Rows, rev) {
			t.Error("data lost")
		}
	})
}

// TestPause: in a paused cluster the master goes on alone, and nobody is promoted until it has heard
// that the pause is over.
func TestPause(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		if _, err := n2.Order(api.Order{Verb: api.VerbPause}); err != nil {
			t.Fatal(err)
		}
		w.Until(10*time.Second, "the holder knows", func() bool { return n1.LeaseEnd() == lease.Forever })
		w.Isolate(n1, true)
		time.Sleep(5 * time.Minute)
		if m := w.Master(); m != "n1" {
			t.Errorf("paused and alone, %q runs the control plane", m)
		}
		if _, err := n2.Order(api.Order{Verb: api.VerbFailover, Force: true}); err == nil || !strings.Contains(err.Error(), "paused") {
			t.Errorf("failover while paused: %v", err)
		}
		// The master does not hear that the pause is over: until it does, nobody takes over.
		if _, err := n2.Order(api.Order{Verb: api.VerbResume}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Minute)
		if m := w.Master(); m != "n1" {
			t.Errorf("resuming and alone, %q runs the control plane", m)
		}
		s, err := n2.Ask().Status(t.Context())
		if err != nil || !slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.Do, "resume --force") }) {
			t.Errorf("the status does not tell the way out: %+v, %v", s.Problems, err)
		}
		w.Isolate(n1, false)
		w.Ready("n1", 1)
		w.Isolate(n1, true)
		w.Follows("n1", 2)
	})
}

// TestFailingAPI: a master whose API fails steps down, and the history says why.
func TestFailingAPI(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		n1.Set(func() { n1.APIErr = errors.New("/readyz: etcd failed") })
		m := w.Follows("n1", 2)
		if r := m.LastChange().Reason; !strings.Contains(r, "etcd failed") {
			t.Errorf("the reason is %q", r)
		}
	})
}

// TestHangingAgent: an agent whose Controller hangs ends itself, even if the watchdog of systemd does
// not.
func TestHangingAgent(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		n1.Set(func() { n1.Hang = make(chan struct{}) })
		w.Until(time.Minute, "the agent of n1 ends itself", n1.EndedItself)
		n1.Unplug()
		close(n1.Hang)
		w.Until(2*time.Minute, "another is the master", func() bool { m := w.Master(); return m == "n2" || m == "n3" })
	})
}

// TestLateStandby: a standby that is far behind is promoted only if a person forces it.
func TestLateStandby(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		w.Cut(n1, n2, true) // n2 gets no data, and still reaches the other voter
		n1.Request()
		time.Sleep(time.Minute)
		for range 5 {
			if _, err := n1.Write(); err != nil {
				t.Fatal(err)
			}
		}
		n1.Crash()
		w.Cut(n1, n2, true)
		time.Sleep(3 * time.Minute)
		if m := w.Master(); m != "" {
			t.Fatalf("%s was promoted a minute behind", m)
		}
		_, err := n2.Order(api.Order{Verb: api.VerbFailover})
		if err == nil || !strings.Contains(err.Error(), "nobody") {
			t.Errorf("failover to an old copy without --force: %v", err)
		}
		if _, err := n2.Order(api.Order{Verb: api.VerbFailover, To: "n2", Force: true}); err != nil {
			t.Fatal(err)
		}
		w.Follows("n1", 2)
	})
}
