package integration

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/testcluster"
)

// hideAPI hides the API of h from the others, or shows it again.
func hideAPI(w *testcluster.World, h *testcluster.Host, on bool) {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	w.HiddenAPI = map[string]bool{h.Name: on}
}

// TestUnreachableAPI: no other host reaches the API of a master that finds nothing wrong. It steps down,
// since a standby is ready, and explain tells which host saw what.
func TestUnreachableAPI(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4", func(t *testing.T, w *testcluster.World) {
		time.Sleep(time.Minute) // all have reached it once
		hideAPI(w, w.Host("n1"), true)
		m := w.Follows("n1", 2)
		last := m.LastChange()
		if !strings.Contains(last.Reason, "not reached through the network") || !last.Automatic {
			t.Errorf("automatic: %v, reason: %q", last.Automatic, last.Reason)
		}
		e, err := w.Host("v4").Ask().Explain(t.Context(), 2)
		if err != nil {
			t.Fatal(err)
		}
		var story strings.Builder
		for _, s := range e.Timeline {
			story.WriteString(s.Node + " " + s.Text + "\n")
		}
		for _, part := range []string{"v4 does not reach the API of n1", "n1 stops its control plane", "gives term 2 to " + m.Name, m.Name + " is master in term 2"} {
			if !strings.Contains(story.String(), part) {
				t.Errorf("the timeline does not tell %q:\n%s", part, story.String())
			}
		}
		if e.Knew.IsZero() {
			t.Error("explain does not say when the term began")
		}
	})
}

// TestOneWitness: the master stays if one host alone does not reach its API, or if nobody ever did.
func TestOneWitness(t *testing.T) {
	testcluster.Run(t, "n1 n2 n3 v4", func(t *testing.T, w *testcluster.World) {
		hideAPI(w, w.Host("n1"), true) // before anybody has asked
		w.Hosts[0].Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		time.Sleep(5 * time.Minute)
		hideAPI(w, w.Host("n1"), false)
		time.Sleep(time.Minute)
		w.Cut(w.Host("v4"), w.Host("n1"), true)
		time.Sleep(5 * time.Minute)
		if m := w.Master(); m != "n1" || w.Host("n1").Term() != 1 {
			t.Errorf("%q is the master in term %d", m, w.Host("n1").Term())
		}
	})
}
