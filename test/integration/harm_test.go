package integration

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// keepsRunning reports whether the control plane of a host runs all the time, for a while from now on.
func keepsRunning(h *testcluster.Host, d time.Duration) bool {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		if !h.Serving() {
			return false
		}
	}
	return true
}

// refusedAtFirst lets relevo find a control plane that does not accept its credentials, and reports whether that
// went on.
func refusedAtFirst(w *testcluster.World) bool {
	n1 := w.Host("n1")
	n1.Adopt(100)
	n1.CheckErr = fmt.Errorf("%w: 403 Forbidden", takeover.ErrUnchecked)
	w.Start()
	return keepsRunning(n1, time.Minute)
}

// TestUncheckedAPI: an API that relevo cannot check, or that answers slowly, is reported and goes on,
// although a standby is ready.
func TestUncheckedAPI(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		if !refusedAtFirst(w) {
			t.Fatal("the control plane was stopped")
		}
		n1 := w.Host("n1")
		if text := w.Host("v3").Says(); !strings.Contains(text, "it is not known whether the API of the master n1 works not checked: 403") {
			t.Errorf("status says %s", text)
		}
		n1.Set(func() { n1.CheckErr, n1.AnswersIn = nil, 12*time.Second })
		if !keepsRunning(n1, time.Minute) {
			t.Error("an API that answers slowly was stopped")
		}
		n1.Set(func() { n1.AnswersIn = time.Hour })
		w.Follows("n1", 2)
	})
}

// TestSlowStart: a control plane that misses its time gives way to a host that would do better, and else gets
// the time that it needs.
func TestSlowStart(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 v4", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		n2.Set(func() { n2.ReadyAt = time.Now().Add(time.Hour) })
		n1.MustOrder(api.Order{Verb: api.VerbSwitchover, To: "n2"})
		w.Until(2*time.Minute, "n1 has the term back", func() bool { return n1.Term() == 3 && n1.Phase() == lease.Master })
		w.Until(2*time.Minute, "n2 has rested", func() bool { return n2.Failure() == "" })
		w.Ready("n1", 3)
		if text := n1.Says(); !strings.Contains(text, "n2: its last takeover failed") {
			t.Errorf("status says %s", text)
		}

		n1.Crash()
		w.Until(time.Minute, "n2 starts", n2.Serving)
		if !keepsRunning(n2, 80*time.Second) {
			t.Fatal("the only control plane was stopped")
		}
		if text := n2.Says(); !strings.Contains(text, "the control plane of n2 does not come up") {
			t.Errorf("status says %s", text)
		}
		n2.Set(func() { n2.ReadyAt = time.Time{} })
		w.Until(time.Minute, "n2 is the master", func() bool { return n2.Phase() == lease.Master && n2.Term() == 4 })
	})
}

// TestForeignData: a standby whose API serves other data does not stay the master, also as the last one.
func TestForeignData(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 v4", func(t *testing.T, w *testcluster.World) {
		n2 := w.Host("n2")
		n2.Set(func() { n2.CheckErr = takeover.ErrForeign })
		w.Host("n1").Crash()
		w.Until(time.Minute, "n2 gives the term back", func() bool { s := n2.State(); return s.Term == 2 && s.Released })
		if n2.Serving() {
			t.Error("it still serves")
		}
	})
}

// TestFirstRehearsal: a standby rehearses at once, and again after an upgrade of the master. One that fails is
// reported and chosen last.
func TestFirstRehearsal(t *testing.T) {
	testcluster.Run(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n1, n2, n3 := w.Host("n1"), w.Host("n2"), w.Host("n3")
		for _, h := range w.Hosts {
			h.InstallVersion("v1.34.1")
		}
		n1.Adopt(100)
		n2.RehearsalErr = errors.New("no such policy")
		w.Start()
		w.Steady("n1", 1)
		rehearsed := func(times int) func() bool {
			return func() (done bool) {
				n2.Set(func() { done = n2.Rehearsals == times })
				n3.Set(func() { done = done && n3.Rehearsals == times })
				return done
			}
		}
		w.Until(40*time.Second, "both have rehearsed", rehearsed(1))
		w.Until(10*time.Second, "status tells it", func() bool {
			text := n1.Says()
			return strings.Contains(text, "the last rehearsal of a promotion on n2 failed") && strings.Contains(text, `n3: not rehearsed: ""`)
		})
		n1.InstallVersion("v1.34.0")
		w.Until(2*time.Minute, "both have rehearsed again", rehearsed(2))
		n1.Crash()
		if m := w.Follows("n1", 2); m != n3 {
			t.Errorf("%s took over", m.Name)
		}
	})
}

// TestFlawOnTheLastMaster: a setting that blocks standbys does not keep the host with the data from going on.
func TestFlawOnTheLastMaster(t *testing.T) {
	testcluster.Run(t, "n1 v2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		n1.InstallVersion("v1.34.1", controlplane.Obstacle{Blocks: true, What: "it listens at one address"})
		n1.Adopt(100)
		w.Start()
		w.Until(time.Minute, "n1 has served", func() bool { return n1.Phase() == lease.Master && n1.State().Served == 1 })
		n1.MustOrder(api.Order{Verb: api.VerbStepDown, Force: true})
		w.Until(3*time.Minute, "n1 goes on", func() bool { return n1.Phase() == lease.Master && n1.Term() == 2 })
	})
}
