package agent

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
)

// says returns the problems and the standbys of a host's status as one text.
func (h *testHost) says() string {
	s, err := h.ask().Status(h.w.t.Context())
	text := fmt.Sprint(s.Problems, err)
	for _, st := range s.Standbys {
		text += fmt.Sprintf(" %s: not rehearsed: %q", st.Node, st.NotRehearsed)
	}
	return text
}

// keepsRunning reports whether the control plane of a host runs all the time, for a while from now on.
func (h *testHost) keepsRunning(d time.Duration) bool {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		if !h.serving() {
			return false
		}
	}
	return true
}

// refusedAtFirst lets relevo find a control plane that does not accept its credentials, and reports whether that
// went on.
func (w *world) refusedAtFirst() bool {
	n1 := w.host("n1")
	n1.adopt(100)
	n1.checkErr = fmt.Errorf("%w: 403 Forbidden", takeover.ErrUnchecked)
	w.start()
	return n1.keepsRunning(time.Minute)
}

// TestWholeUncheckedAPI: an API that relevo cannot check, or that answers slowly, is reported and goes on,
// although a standby is ready.
func TestWholeUncheckedAPI(t *testing.T) {
	whole(t, "n1 n2 v3", func(t *testing.T, w *world) {
		if !w.refusedAtFirst() {
			t.Fatal("the control plane was stopped")
		}
		n1 := w.host("n1")
		if text := w.host("v3").says(); !strings.Contains(text, "it is not known whether the API of the master n1 works not checked: 403") {
			t.Errorf("status says %s", text)
		}
		n1.set(func() { n1.checkErr, n1.answersIn = nil, 12*time.Second })
		if !n1.keepsRunning(time.Minute) {
			t.Error("an API that answers slowly was stopped")
		}
		n1.set(func() { n1.answersIn = time.Hour })
		w.follows("n1", 2)
	})
}

// TestWholeSlowStart: a control plane that misses its time gives way to a host that would do better, and else gets
// the time that it needs.
func TestWholeSlowStart(t *testing.T) {
	founded(t, "n1 n2 v3 v4", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		n2.set(func() { n2.readyAt = time.Now().Add(time.Hour) })
		n1.mustOrder(api.Order{Verb: api.VerbSwitchover, To: "n2"})
		w.until(2*time.Minute, "n1 has the term back", func() bool { return n1.term() == 3 && n1.phase() == lease.Master })
		w.until(2*time.Minute, "n2 has rested", func() bool { return n2.failure() == "" })
		w.ready("n1", 3)
		if text := n1.says(); !strings.Contains(text, "n2: its last takeover failed") {
			t.Errorf("status says %s", text)
		}

		n1.crash()
		w.until(time.Minute, "n2 starts", n2.serving)
		if !n2.keepsRunning(80 * time.Second) {
			t.Fatal("the only control plane was stopped")
		}
		if text := n2.says(); !strings.Contains(text, "the control plane of n2 does not come up") {
			t.Errorf("status says %s", text)
		}
		n2.set(func() { n2.readyAt = time.Time{} })
		w.until(time.Minute, "n2 is the master", func() bool { return n2.phase() == lease.Master && n2.term() == 4 })
	})
}

// TestWholeForeignData: a standby whose API serves other data does not stay the master, also as the last one.
func TestWholeForeignData(t *testing.T) {
	founded(t, "n1 n2 v3 v4", func(t *testing.T, w *world) {
		n2 := w.host("n2")
		n2.set(func() { n2.checkErr = takeover.ErrForeign })
		w.host("n1").crash()
		w.until(time.Minute, "n2 gives the term back", func() bool { s := n2.state(); return s.Term == 2 && s.Released })
		if n2.serving() {
			t.Error("it still serves")
		}
	})
}

// TestWholeFirstRehearsal: a standby rehearses at once, and again after an upgrade of the master. One that fails is
// reported and chosen last.
func TestWholeFirstRehearsal(t *testing.T) {
	whole(t, "n1 n2 n3", func(t *testing.T, w *world) {
		n1, n2, n3 := w.host("n1"), w.host("n2"), w.host("n3")
		for _, h := range w.hosts {
			h.installVersion("v1.34.1")
		}
		n1.adopt(100)
		n2.rehearsalErr = errors.New("no such policy")
		w.start()
		w.steady("n1", 1)
		rehearsed := func(times int) func() bool {
			return func() (done bool) {
				n2.set(func() { done = n2.rehearsals == times })
				n3.set(func() { done = done && n3.rehearsals == times })
				return done
			}
		}
		w.until(40*time.Second, "both have rehearsed", rehearsed(1))
		w.until(10*time.Second, "status tells it", func() bool {
			text := n1.says()
			return strings.Contains(text, "the last rehearsal of a promotion on n2 failed") && strings.Contains(text, `n3: not rehearsed: ""`)
		})
		n1.installVersion("v1.34.0")
		w.until(2*time.Minute, "both have rehearsed again", rehearsed(2))
		n1.crash()
		if m := w.follows("n1", 2); m != n3 {
			t.Errorf("%s took over", m.name)
		}
	})
}

// TestWholeFlawOnTheLastMaster: a setting that blocks standbys does not keep the host with the data from going on.
func TestWholeFlawOnTheLastMaster(t *testing.T) {
	whole(t, "n1 v2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n1.installVersion("v1.34.1", controlplane.Obstacle{Blocks: true, What: "it listens at one address"})
		n1.adopt(100)
		w.start()
		w.until(time.Minute, "n1 has served", func() bool { return n1.phase() == lease.Master && n1.state().Served == 1 })
		n1.mustOrder(api.Order{Verb: api.VerbStepDown, Force: true})
		w.until(3*time.Minute, "n1 goes on", func() bool { return n1.phase() == lease.Master && n1.term() == 2 })
	})
}
