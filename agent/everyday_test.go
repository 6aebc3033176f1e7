package agent

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/legacy"
)

// leveled waits until the voters have recorded that all of them give pledges.
func (w *world) leveled() {
	w.t.Helper()
	w.until(time.Minute, "the feature level is recorded", func() bool {
		for _, h := range w.hosts {
			if h.isServer(h.name) && h.state().Tenure().Level != lease.Level {
				return false
			}
		}
		return true
	})
}

// uncover gives h an API that the kernel fence does not cover, so it is stopped before its lease ends.
func (h *testHost) uncover() {
	h.set(func() { h.uncovered, h.mayWait = errors.New("its port is forwarded"), false })
}

// answers returns how many of the requests within d the API of h has answered by their end.
func (h *testHost) answers(d time.Duration) int {
	before := len(h.acknowledged())
	h.requestFor(d)
	return len(h.acknowledged()) - before
}

// holdRaft keeps the raft of h from talking to anybody until the returned function is called, as a card that stores
// no vote does. All other calls pass.
func (w *world) holdRaft(h *testHost) (release func()) {
	released := make(chan struct{})
	for _, o := range w.hosts {
		o.set(func() {
			o.wrap = func(c net.Conn) net.Conn {
				return &raftHolder{Conn: c, holds: o == h || c.RemoteAddr().String() == h.ip, released: released}
			}
		})
	}
	w.net.Drop(h.ip)
	return func() { close(released) }
}

// raftHolder refuses a connection whose TLS greeting asks for raft.
type raftHolder struct {
	net.Conn
	holds    bool
	released chan struct{}
}

func (c *raftHolder) Write(b []byte) (int, error) {
	select {
	case <-c.released:
	default:
		if c.holds && strings.Contains(string(b), peer.ProtoRaft) {
			return 0, errors.New("raft waits for the disk")
		}
	}
	return c.Conn.Write(b)
}

// TestWholeLeaseWithoutArbiter: the arbiter is unplugged, and no election succeeds. The master keeps serving, also
// without a kernel fence that it could wait behind.
func TestWholeLeaseWithoutArbiter(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, v3 := w.host("n1"), w.host("v3")
		v3.becomeArbiter()
		w.leveled()
		n1.confirmedBy("n2")
		n1.uncover()
		w.isolate(v3, true)
		release := w.holdRaft(n1)
		time.Sleep(2 * time.Second)
		if n := n1.answers(30 * time.Second); n < 590 || n1.arbiter() != "" {
			t.Errorf("with the arbiter %q, %d of 600 requests are answered", n1.arbiter(), n)
		}
		w.isolate(v3, false) // the others elect an arbiter, of which n1's raft hears nothing
		if n := n1.answers(30 * time.Second); n < 590 || n1.arbiter() != "" || v3.arbiter() == "" {
			t.Errorf("with the arbiter %q, %d of 600 requests are answered", v3.arbiter(), n)
		}
		release()
		w.ready("n1", 1)
		w.undisturbed()
	})
}

// TestWholeCoverageUnknown: a check of the kernel fence that gets no response does not cost the history its note.
func TestWholeCoverageUnknown(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n2 := w.host("n2")
		n2.set(func() { n2.uncovered = errDropped })
		w.host("n1").crash()
		w.until(time.Minute, "the history has the promotion of n2", func() bool {
			history := n2.state().History
			_, noted := legacy.PromotedIn(history[len(history)-1].Notes, "n2")
			return noted
		})
	})
}

// TestWholeSwitchReboots: nobody reaches anybody for a while. The control plane is silent meanwhile, and answers
// again without a restart. One that the kernel does not cover is stopped, and so is one that has waited too long.
func TestWholeSwitchReboots(t *testing.T) {
	for _, c := range []struct {
		off       time.Duration
		uncovered error
		stops     bool
	}{{5 * time.Second, nil, false}, {20 * time.Second, nil, false}, {70 * time.Second, nil, true}, {20 * time.Second, errors.New("forwarded"), true}} {
		t.Run(fmt.Sprint(c.off, c.uncovered), func(t *testing.T) {
			whole(t, "n1 n2 v3", func(t *testing.T, w *world) {
				n1 := w.host("n1")
				n1.uncovered = c.uncovered
				n1.adopt(100)
				w.start()
				w.steady("n1", 1)
				w.leveled()
				n1.confirmedBy("n2")
				for _, h := range w.hosts {
					w.isolate(h, true)
				}
				if n := n1.answers(c.off); n > 0 {
					t.Errorf("%d requests are answered without a standby", n)
				}
				for _, h := range w.hosts {
					w.isolate(h, false)
				}
				if !c.stops {
					w.until(2*time.Second, "n1 answers", func() bool { return n1.answers(50*time.Millisecond) > 0 })
				}
				w.ready("n1", 1)
				if stops := w.planeStops(); (stops > 0) != c.stops {
					t.Errorf("the control plane was stopped %d times", stops)
				}
			})
		})
	}
}

// TestWholeSwitchRebootsTwice: the lease lapses again while the master resumes. The promotion that this cuts off is no failure.
func TestWholeSwitchRebootsTwice(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n1.set(func() { n1.readyAt = time.Now().Add(25 * time.Second) })
		for range 2 {
			for _, h := range w.hosts {
				w.isolate(h, true)
			}
			w.until(time.Minute, "the lease has lapsed", func() bool { return n1.phase() == lease.Named })
			for _, h := range w.hosts {
				w.isolate(h, false)
			}
			w.until(time.Minute, "n1 has it again", func() bool { return n1.phase() != lease.Named })
		}
		w.ready("n1", 1)
		w.undisturbed()
	})
}

// TestWholeSilentMasterStops: a master that is cut off waits in silence beside the next one. It stops when it hears
// of that, or when its firewall is flushed.
func TestWholeSilentMasterStops(t *testing.T) {
	for name, end := range map[string]func(*world, *testHost){
		"newer term": func(w *world, h *testHost) { w.isolate(h, false) },
		"flush": func(w *world, h *testHost) {
			w.allowOverlap() // until the agent has noticed
			h.set(func() { h.fenceAt, h.noWatch = 0, true })
		},
	} {
		t.Run(name, func(t *testing.T) {
			founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
				n1 := w.host("n1")
				n1.setSynchronous(false)
				w.isolate(n1, true)
				w.follows("n1", 2)
				if n := n1.answers(5 * time.Second); n > 0 || !n1.serving() {
					t.Errorf("n1 runs: %v, and has answered %d requests", n1.serving(), n)
				}
				end(w, n1)
				w.until(3*time.Second, "n1 has stopped", func() bool { return !n1.serving() })
				w.isolate(n1, false)
				w.until(time.Minute, "n1 is a standby", func() bool { return n1.phase() == lease.Standby })
			})
		})
	}
}

// TestWholeAnnouncedRestart: the master's next agent takes longer than a lease. Nothing stops, unless it does not come at all.
func TestWholeAnnouncedRestart(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		restart := func() {
			n1.confirmedBy("n2")
			n1.set(func() { n1.restarting, n1.upgraded = true, true })
			n1.ends()
		}
		restart()
		n1.requestFor(25 * time.Second)
		n1.boot()
		w.ready("n1", 1)
		w.undisturbed()
		restart()
		n1.requestFor(time.Second)
		if lost := w.follows("n1", 2).lostFrom(n1); len(lost) > 0 {
			t.Errorf("lost: %v", lost)
		}
	})
}

// TestWholeDeadMasterAlwaysReplaced: no number of earlier failovers keeps a standby from taking over.
func TestWholeDeadMasterAlwaysReplaced(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		master := w.host("n1")
		for term := uint64(2); term <= 6; term++ {
			master.crash()
			next := w.follows(master.name, term)
			master.boot()
			w.steady(next.name, term)
			master = next
		}
	})
}

// TestWholeBusyStandbyComesLast: n2 would follow, but its card does not finish a write.
func TestWholeBusyStandbyComesLast(t *testing.T) {
	for want, busy := range map[string]bool{"n2": false, "n3": true} {
		t.Run(want, func(t *testing.T) {
			founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
				n1, n2 := w.host("n1"), w.host("n2")
				n1.confirmedBy("n2", "n3")
				card := make(chan struct{})
				defer close(card)
				if busy {
					n2.set(func() { n2.hangs = card })
				}
				n1.crash()
				if next := w.follows("n1", 2); next.name != want {
					t.Errorf("%s has taken over", next.name)
				}
			})
		})
	}
}

// TestWholePromotionIsNoted: a new master knows no arbiter just when it notes its promotion, which the web UI and
// notifications wait for.
func TestWholePromotionIsNoted(t *testing.T) {
	founded(t, "n1 n2 v3 v4 v5", func(t *testing.T, w *world) {
		n2 := w.host("n2")
		w.until(time.Minute, "five vote", func() bool { return len(n2.voters()) == 5 })
		w.host("v3").becomeArbiter()
		w.ready("n1", 1)
		n2.set(func() { n2.readyAt = time.Now().Add(12 * time.Second) })
		w.host("n1").crash()
		w.until(time.Minute, "n2 is being promoted", func() bool { return n2.phase() == lease.Promoting })
		release := w.holdRaft(n2)
		w.follows("n1", 2)
		release()
		w.until(time.Minute, "the history has the promotion", func() bool { return n2.notedOfLastChange("n2 promoted in") })
	})
}
