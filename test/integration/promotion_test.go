package integration

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// TestCutPromotion: the only standby loses power during its promotion, when its copy has become the
// datastore. When it is back it goes on, with all data.
func TestCutPromotion(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		last, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		w.Until(10*time.Second, "n2 has it", func() bool { return n2.CopyRevision() >= last })
		cut := make(chan struct{})
		n2.Set(func() { n2.CutAfterMove = cut })
		n1.Crash() // and stays off
		<-cut
		n2.Crash()
		time.Sleep(time.Minute) // until its lease has ended
		n2.Boot()
		m := w.Follows("n1", 2)
		if !testcluster.HasRow(m.Data().Rows, last) || m.Data().Last() < last+1_000_000 {
			t.Errorf("n2 serves %v", m.Data().Rows)
		}
	})
}

// TestHangingPromotion: the disk of the host that is promoted hangs. Another takes over, and the first
// starts nothing when its disk answers again.
func TestHangingPromotion(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		disk := make(chan struct{})
		n2 := w.Host("n2")
		n2.HangDisk(disk)
		if _, err := w.Host("n3").Order(api.Order{Verb: api.VerbSwitchover, To: "n2"}); err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "n2 is promoted", func() bool { return n2.Phase() == lease.Promoting })
		m := w.Follows("n2", 3)
		if why := n2.Agent.Readiness.Report(w.Now(), lease.Standby, false); why.Ready {
			t.Error("n2 may be chosen again while its card hangs")
		}
		n2.HangDisk(nil)
		close(disk)
		w.Until(time.Minute, "n2 follows", func() bool { return n2.CopyRevision() == m.Data().Last() })
		if w.Master() != m.Name {
			t.Errorf("the master is %q", w.Master())
		}
	})
}

// TestFirstStartFails: the control plane of a new cluster does not start, as with a misspelt unit. Its
// founder becomes the master as soon as that is corrected.
func TestFirstStartFails(t *testing.T) {
	testcluster.Run(t, "n1 v2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		n1.StartErr = errors.New("no such unit")
		w.Start()
		w.Until(5*time.Minute, "status tells why", func() bool { return n1.Phase() == lease.Promoting && strings.Contains(n1.Says(), "no such unit") })
		n1.Set(func() { n1.StartErr = nil })
		w.Until(5*time.Minute, "n1 is the master", func() bool { return n1.Phase() == lease.Master })
	})
}

// TestEmptyJournal: a disk that reported a write too early leaves an empty journal after a power cut.
// The master goes on with its own datastore, in the first term and after a promotion.
func TestEmptyJournal(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		for term, name := range []string{1: "n1", 2: "n2"} {
			if term == 0 {
				continue
			}
			h := w.Host(name)
			w.Ready(name, uint64(term))
			last, err := h.Write()
			if err != nil {
				t.Fatal(err)
			}
			h.Crash()
			if err := os.WriteFile(filepath.Join(h.Dir, "takeover.json"), nil, 0o600); err != nil {
				t.Fatal(err)
			}
			h.Boot()
			w.Ready(name, uint64(term))
			if !testcluster.HasRow(h.Data().Rows, last) {
				t.Errorf("%s lost %d: %v", name, last, h.Data().Rows)
			}
			if term == 1 {
				if _, err := w.Host("v3").Order(api.Order{Verb: api.VerbSwitchover, To: "n2"}); err != nil {
					t.Fatal(err)
				}
				w.Follows("n1", 2)
			}
		}
	})
}

// TestFailedJump: the only standby fails after its copy has become the datastore. It gets the next term
// with that datastore.
func TestFailedJump(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 v4", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		last, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "n2 has it", func() bool { return n2.CopyRevision() >= last })
		fail := func(err error) {
			n2.Mu.Lock()
			defer n2.Mu.Unlock()
			n2.BumpErr = err
		}
		fail(errors.New("somebody else has the database open"))
		n1.Crash()
		w.Until(3*time.Minute, "n2 has failed", func() bool { return n2.Failure() != "" })
		fail(nil)
		w.Until(15*time.Minute, "n2 is the master", func() bool { return w.Master() == "n2" && n2.Phase() == lease.Master })
		if !testcluster.HasRow(n2.Data().Rows, last) {
			t.Errorf("revision %d is lost: %v", last, n2.Data().Rows)
		}
	})
}

// TestFailedPromotion: a standby whose control plane does not start gives the term back and says why.
// The next one tries for as long as the first rests.
func TestFailedPromotion(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4", func(t *testing.T, w *testcluster.World) {
		n1, n2, n3 := w.Host("n1"), w.Host("n2"), w.Host("n3")
		for _, h := range []*testcluster.Host{n2, n3} {
			h.Set(func() { h.StartErr = errors.New("kine.service: exec format error") })
		}
		n1.Crash()
		// They do not hand the term to and fro: each waits after it has failed.
		for _, h := range []*testcluster.Host{n2, n3} {
			w.Until(3*time.Minute, h.Name+" has failed", func() bool { return h.Failure() != "" })
			if why := h.Failure(); !strings.Contains(why, "exec format error") {
				t.Errorf("%s says %q", h.Name, why)
			}
		}
		begin, term := time.Now(), n3.Term()
		time.Sleep(5 * time.Minute)
		if got := n3.Term() - term; got > 14 {
			t.Errorf("%d promotions failed within %v", got, time.Since(begin))
		}
		n3.Set(func() { n3.StartErr = nil })
		w.Until(15*time.Minute, "n3 is the master", func() bool { return w.Master() == "n3" && n3.Phase() == lease.Master })
		found := false
		for _, c := range n3.State().History {
			for _, n := range c.Notes {
				found = found || strings.Contains(n, c.Holder+": promotion for term") && strings.Contains(n, "exec format error")
			}
		}
		if !found {
			t.Errorf("the history does not say why: %+v", n3.State().History)
		}
		if why := n3.Failure(); why != "" {
			t.Errorf("after a promotion that worked: %s", why)
		}
	})
}
