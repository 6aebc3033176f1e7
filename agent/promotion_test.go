package agent

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
)

// TestWholeCutPromotion: the only standby loses power during its promotion, when its copy has become the
// datastore. When it is back it goes on, with all data.
func TestWholeCutPromotion(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		last, err := n1.write()
		if err != nil {
			t.Fatal(err)
		}
		w.until(10*time.Second, "n2 has it", func() bool { return n2.copyRevision() >= last })
		cut := make(chan struct{})
		n2.set(func() { n2.cut = cut })
		n1.crash() // and stays off
		<-cut
		n2.crash()
		time.Sleep(time.Minute) // until its lease has ended
		n2.boot()
		m := w.follows("n1", 2)
		if !hasRow(m.data().Rows, last) || m.data().last() < last+1_000_000 {
			t.Errorf("n2 serves %v", m.data().Rows)
		}
	})
}

// TestWholeHangingPromotion: the disk of the host that is promoted hangs. Another takes over, and the first
// starts nothing when its disk answers again.
func TestWholeHangingPromotion(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		disk := make(chan struct{})
		n2 := w.host("n2")
		n2.hangDisk(disk)
		if _, err := w.host("n3").order(api.Order{Verb: api.VerbSwitchover, To: "n2"}); err != nil {
			t.Fatal(err)
		}
		w.until(time.Minute, "n2 is promoted", func() bool { return n2.phase() == lease.Promoting })
		m := w.follows("n2", 3)
		if why := n2.agent.readiness.Report(w.now(), lease.Standby, false); why.Ready {
			t.Error("n2 may be chosen again while its card hangs")
		}
		n2.hangDisk(nil)
		close(disk)
		w.until(time.Minute, "n2 follows", func() bool { return n2.copyRevision() == m.data().last() })
		if w.master() != m.name {
			t.Errorf("the master is %q", w.master())
		}
	})
}

// TestWholeFirstStartFails: the control plane of a new cluster does not start, as with a misspelt unit. Its
// founder becomes the master as soon as that is corrected.
func TestWholeFirstStartFails(t *testing.T) {
	whole(t, "n1 v2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n1.startErr = errors.New("no such unit")
		w.start()
		w.until(5*time.Minute, "status tells why", func() bool { return n1.phase() == lease.Promoting && strings.Contains(n1.says(), "no such unit") })
		n1.set(func() { n1.startErr = nil })
		w.until(5*time.Minute, "n1 is the master", func() bool { return n1.phase() == lease.Master })
	})
}

// TestWholeEmptyJournal: a disk that reported a write too early leaves an empty journal after a power cut.
// The master goes on with its own datastore, in the first term and after a promotion.
func TestWholeEmptyJournal(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		for term, name := range []string{1: "n1", 2: "n2"} {
			if term == 0 {
				continue
			}
			h := w.host(name)
			w.ready(name, uint64(term))
			last, err := h.write()
			if err != nil {
				t.Fatal(err)
			}
			h.crash()
			if err := os.WriteFile(filepath.Join(h.dir, "takeover.json"), nil, 0o600); err != nil {
				t.Fatal(err)
			}
			h.boot()
			w.ready(name, uint64(term))
			if !hasRow(h.data().Rows, last) {
				t.Errorf("%s lost %d: %v", name, last, h.data().Rows)
			}
			if term == 1 {
				if _, err := w.host("v3").order(api.Order{Verb: api.VerbSwitchover, To: "n2"}); err != nil {
					t.Fatal(err)
				}
				w.follows("n1", 2)
			}
		}
	})
}

// TestWholeFailedJump: the only standby fails after its copy has become the datastore. It gets the next term
// with that datastore.
func TestWholeFailedJump(t *testing.T) {
	founded(t, "n1 n2 v3 v4", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		last, err := n1.write()
		if err != nil {
			t.Fatal(err)
		}
		w.until(time.Minute, "n2 has it", func() bool { return n2.copyRevision() >= last })
		fail := func(err error) {
			n2.mu.Lock()
			defer n2.mu.Unlock()
			n2.bumpErr = err
		}
		fail(errors.New("somebody else has the database open"))
		n1.crash()
		w.until(3*time.Minute, "n2 has failed", func() bool { return n2.failure() != "" })
		fail(nil)
		w.until(15*time.Minute, "n2 is the master", func() bool { return w.master() == "n2" && n2.phase() == lease.Master })
		if !hasRow(n2.data().Rows, last) {
			t.Errorf("revision %d is lost: %v", last, n2.data().Rows)
		}
	})
}

// TestWholeFailedPromotion: a standby whose control plane does not start gives the term back and says why.
// The next one tries for as long as the first rests.
func TestWholeFailedPromotion(t *testing.T) {
	founded(t, "n1 n2 n3 v4", func(t *testing.T, w *world) {
		n1, n2, n3 := w.host("n1"), w.host("n2"), w.host("n3")
		for _, h := range []*testHost{n2, n3} {
			h.set(func() { h.startErr = errors.New("kine.service: exec format error") })
		}
		n1.crash()
		// They do not hand the term to and fro: each waits after it has failed.
		for _, h := range []*testHost{n2, n3} {
			w.until(3*time.Minute, h.name+" has failed", func() bool { return h.failure() != "" })
			if why := h.failure(); !strings.Contains(why, "exec format error") {
				t.Errorf("%s says %q", h.name, why)
			}
		}
		begin, term := time.Now(), n3.term()
		time.Sleep(5 * time.Minute)
		if got := n3.term() - term; got > 14 {
			t.Errorf("%d promotions failed within %v", got, time.Since(begin))
		}
		n3.set(func() { n3.startErr = nil })
		w.until(15*time.Minute, "n3 is the master", func() bool { return w.master() == "n3" && n3.phase() == lease.Master })
		found := false
		for _, c := range n3.state().History {
			for _, n := range c.Notes {
				found = found || strings.Contains(n, c.Holder+": promotion for term") && strings.Contains(n, "exec format error")
			}
		}
		if !found {
			t.Errorf("the history does not say why: %+v", n3.state().History)
		}
		if why := n3.failure(); why != "" {
			t.Errorf("after a promotion that worked: %s", why)
		}
	})
}
