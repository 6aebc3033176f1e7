package agent

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/volumelease"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/status"
)

// TestWholeAdoption: relevo takes over a running control plane without starting it anew.
func TestWholeAdoption(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		starts := 0
		for _, l := range w.story() {
			if strings.Contains(l, "runs the control plane") {
				starts++
			}
		}
		if starts != 1 {
			t.Errorf("adoption started the control plane anew")
		}
		if got := w.host("n2").state(); got.Term != 1 || got.Holder != "n1" {
			t.Errorf("n2 has %+v", got)
		}
	})
}

// TestWholePowerCut: the master loses power. A standby takes over in time, with all data and revisions ahead,
// and the old master comes back as a standby.
func TestWholePowerCut(t *testing.T) {
	founded(t, "n1 n2 n3 v4", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		rev, err := n1.write()
		if err != nil {
			t.Fatal(err)
		}
		w.until(10*time.Second, "the standbys have it", func() bool {
			return w.host("n2").copyRevision() >= rev && w.host("n3").copyRevision() >= rev
		})
		n1.crash()
		cut := time.Now()
		m := w.follows("n1", 2)
		// A lease of 6 s, the time to notice, and 1 s to start this control plane.
		if d := time.Since(cut); d > 12*time.Second {
			t.Errorf("a failover took %v of fake time", d)
		}
		if !hasRow(m.data().Rows, rev) {
			t.Errorf("%s serves without revision %d: %v", m.name, rev, m.data().Rows)
		}
		if m.data().last() < rev+1_000_000 {
			t.Errorf("revisions did not jump: %v", m.data().Rows)
		}
		// The old master comes back: as a standby, with the new data.
		n1.boot()
		w.until(time.Minute, "n1 follows", func() bool { return n1.copyRevision() == m.data().last() })
		w.ready(m.name, 2)
		if n1.phase() != lease.Standby {
			t.Errorf("n1 is %v", n1.phase())
		}
	})
}

// TestWholeMasterCutOff: the master's cable is pulled. It stops by itself before a standby takes over, and
// follows when the cable is back.
func TestWholeMasterCutOff(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		w.isolate(n1, true)
		w.until(10*time.Second, "n1 stops by itself", func() bool { return w.master() == "" })
		m := w.follows("n1", 2)
		w.isolate(n1, false)
		w.ready(m.name, 2)
		w.until(time.Minute, "n1 is a standby", func() bool { return n1.phase() == lease.Standby })
	})
}

// TestWholeStubbornUnits: units that ignore being asked to stop are killed before the lease ends.
func TestWholeStubbornUnits(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		w.host("n1").ignoreStops()
		w.isolate(w.host("n1"), true)
		w.follows("n1", 2)
	})
}

// TestWholeMinority: a host that is alone promotes nobody. When the network is back, the former master goes
// on.
func TestWholeMinority(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		for _, h := range w.hosts {
			w.isolate(h, true)
		}
		w.until(10*time.Second, "n1 stops by itself", func() bool { return w.master() == "" })
		time.Sleep(10 * time.Minute)
		if m := w.master(); m != "" {
			t.Errorf("%s runs the control plane alone", m)
		}
		for _, h := range w.hosts {
			w.isolate(h, false)
		}
		// All were alive, so the former master goes on: its data is the newest.
		w.ready("n1", 1)
	})
}

// TestWholeAgentKilled: the master's control plane goes on while its agent is started anew. If the agent does
// not come back, the fence stops the control plane.
func TestWholeAgentKilled(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		story := len(w.story())
		n1.kill()
		n1.boot()
		time.Sleep(n1.cfg.LeaseTTL) // the lease of the old agent ends
		w.ready("n1", 1)
		for _, l := range w.story()[story:] {
			if strings.Contains(l, "control plane") {
				t.Errorf("the control plane was disturbed: %s", l)
			}
		}
		// If the agent does not come back, the fence stops the control plane.
		n1.kill()
		w.until(10*time.Second, "the fence stops the units", func() bool { return w.master() == "" })
		w.follows("n1", 2)
	})
}

// TestWholeBlackout: all hosts lose power. The standbys boot first, and wait for the old master, whose data
// is the newest.
func TestWholeBlackout(t *testing.T) {
	founded(t, "n1 n2 n3 v4", func(t *testing.T, w *world) {
		rev, err := w.host("n1").write()
		if err != nil {
			t.Fatal(err)
		}
		for _, h := range w.hosts {
			h.crash()
		}
		// The standbys are quicker to boot than the master.
		for _, name := range []string{"n3", "v4", "n2"} {
			w.host(name).boot()
			time.Sleep(2 * time.Second)
			if h, err := component[*status.Reporter](w.host(name)).History(t.Context()); err == nil && len(h.Changes) == 0 {
				t.Errorf("%s claims that there has been no master", name)
			}
		}
		time.Sleep(20 * time.Second)
		if m := w.master(); m != "" {
			t.Errorf("%s did not wait for the host with the newest data", m)
		}
		w.host("n1").boot()
		w.ready("n1", 1)
		if !hasRow(w.host("n1").data().Rows, rev) {
			t.Error("data lost")
		}
	})
}

// TestWholeBlackoutWithoutMaster: the same, but the old master stays off. After a while the best copy takes
// over.
func TestWholeBlackoutWithoutMaster(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		rev, err := w.host("n1").write()
		if err != nil {
			t.Fatal(err)
		}
		w.until(10*time.Second, "the standbys have it", func() bool { return w.host("n2").copyRevision() >= rev && w.host("n3").copyRevision() >= rev })
		for _, h := range w.hosts {
			h.crash()
		}
		w.host("n2").boot()
		w.host("n3").boot()
		m := w.follows("n1", 2)
		if !hasRow(m.data().Rows, rev) {
			t.Error("data lost")
		}
	})
}

// TestWholePause: in a paused cluster the master goes on alone, and nobody is promoted until it has heard
// that the pause is over.
func TestWholePause(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		if _, err := n2.order(api.Order{Verb: api.VerbPause}); err != nil {
			t.Fatal(err)
		}
		w.until(10*time.Second, "the holder knows", func() bool { return n1.leaseEnd() == lease.Forever })
		w.isolate(n1, true)
		time.Sleep(5 * time.Minute)
		if m := w.master(); m != "n1" {
			t.Errorf("paused and alone, %q runs the control plane", m)
		}
		if _, err := n2.order(api.Order{Verb: api.VerbFailover, Force: true}); err == nil || !strings.Contains(err.Error(), "paused") {
			t.Errorf("failover while paused: %v", err)
		}
		// The master does not hear that the pause is over: until it does, nobody takes over.
		if _, err := n2.order(api.Order{Verb: api.VerbResume}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Minute)
		if m := w.master(); m != "n1" {
			t.Errorf("resuming and alone, %q runs the control plane", m)
		}
		s, err := n2.ask().Status(t.Context())
		if err != nil || !slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.Do, "resume --force") }) {
			t.Errorf("the status does not tell the way out: %+v, %v", s.Problems, err)
		}
		w.isolate(n1, false)
		w.ready("n1", 1)
		w.isolate(n1, true)
		w.follows("n1", 2)
	})
}

// TestWholeFailingAPI: a master whose API fails steps down, and the history says why.
func TestWholeFailingAPI(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n1.set(func() { n1.apiErr = errors.New("/readyz: etcd failed") })
		m := w.follows("n1", 2)
		if r := m.lastChange().Reason; !strings.Contains(r, "etcd failed") {
			t.Errorf("the reason is %q", r)
		}
	})
}

// TestWholeHangingAgent: an agent whose Controller hangs ends itself, even if the watchdog of systemd does
// not.
func TestWholeHangingAgent(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n1.set(func() { n1.hang = make(chan struct{}) })
		w.until(time.Minute, "the agent of n1 ends itself", n1.endedItself)
		n1.unplug()
		close(n1.hang)
		w.until(2*time.Minute, "another is the master", func() bool { m := w.master(); return m == "n2" || m == "n3" })
	})
}

// TestWholeLateStandby: a standby that is far behind is promoted only if a person forces it.
func TestWholeLateStandby(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		w.cut(n1, n2, true) // n2 gets no data, and still reaches the other voter
		n1.request()
		time.Sleep(time.Minute)
		for range 5 {
			if _, err := n1.write(); err != nil {
				t.Fatal(err)
			}
		}
		n1.crash()
		w.cut(n1, n2, true)
		time.Sleep(3 * time.Minute)
		if m := w.master(); m != "" {
			t.Fatalf("%s was promoted a minute behind", m)
		}
		_, err := n2.order(api.Order{Verb: api.VerbFailover})
		if err == nil || !strings.Contains(err.Error(), "nobody") {
			t.Errorf("failover to an old copy without --force: %v", err)
		}
		if _, err := n2.order(api.Order{Verb: api.VerbFailover, To: "n2", Force: true}); err != nil {
			t.Fatal(err)
		}
		w.follows("n1", 2)
	})
}

// TestWholePauseWithOlderRelease: the master and the other voter cannot be told of the pause, and have to learn of it.
func TestWholePauseWithOlderRelease(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		for _, name := range []string{"n1", "n3"} {
			w.host(name).agent.door.mux.Handle("POST "+name+volumelease.PathPause, http.NotFoundHandler())
		}
		begin := time.Now()
		if _, err := w.host("n2").order(api.Order{Verb: api.VerbPause}); err != nil {
			t.Fatal(err)
		}
		const twoVolumeRounds = 8 * time.Second
		if took := time.Since(begin); took < twoVolumeRounds || w.host("n1").leaseEnd() != lease.Forever {
			t.Errorf("pause has returned after %v, before the older hosts could act on it", took)
		}
	})
}
