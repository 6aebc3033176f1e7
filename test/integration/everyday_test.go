package integration

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// leveled waits until the voters have recorded that all of them give pledges.
func leveled(w *testcluster.World) {
	w.T.Helper()
	w.Until(time.Minute, "the feature level is recorded", func() bool {
		for _, h := range w.Hosts {
			if h.InRaft(h.Name) && h.State().Tenure().Level != lease.Level {
				return false
			}
		}
		return true
	})
}

// uncover gives h an API that the kernel fence does not cover, so it is stopped before its lease ends.
func uncover(h *testcluster.Host) {
	h.Set(func() { h.Uncovered, h.WaitAllowed = errors.New("its port is forwarded"), false })
}

// answersClients returns how many of the requests within d the API of h has answered by their end.
func answersClients(h *testcluster.Host, d time.Duration) int {
	before := len(h.Acknowledged())
	h.RequestFor(d)
	return len(h.Acknowledged()) - before
}

// holdRaft keeps the raft of h from talking to anybody until the returned function is called, as a card that stores
// no vote does. All other calls pass.
func holdRaft(w *testcluster.World, h *testcluster.Host) (release func()) {
	released := make(chan struct{})
	for _, o := range w.Hosts {
		o.Set(func() {
			o.Wrap = func(c net.Conn) net.Conn {
				return &raftHolder{Conn: c, holds: o == h || c.RemoteAddr().String() == h.IP, released: released}
			}
		})
	}
	w.Net.Drop(h.IP)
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

// TestLeaseWithoutArbiter: the arbiter is unplugged, and no election succeeds. The master keeps serving, also
// without a kernel fence that it could wait behind.
func TestLeaseWithoutArbiter(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, v3 := w.Host("n1"), w.Host("v3")
		v3.BecomeArbiter()
		leveled(w)
		confirmedBy(n1, "n2")
		uncover(n1)
		w.Isolate(v3, true)
		release := holdRaft(w, n1)
		time.Sleep(2 * time.Second)
		if n := answersClients(n1, 30*time.Second); n < 590 || n1.Arbiter() != "" {
			t.Errorf("with the arbiter %q, %d of 600 requests are answered", n1.Arbiter(), n)
		}
		w.Isolate(v3, false) // the others elect an arbiter, of which n1's raft hears nothing
		if n := answersClients(n1, 30*time.Second); n < 590 || n1.Arbiter() != "" || v3.Arbiter() == "" {
			t.Errorf("with the arbiter %q, %d of 600 requests are answered", v3.Arbiter(), n)
		}
		release()
		w.Ready("n1", 1)
		w.Undisturbed()
	})
}

// TestCoverageUnknown: a check of the kernel fence that gets no response does not cost the history its note.
func TestCoverageUnknown(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n2 := w.Host("n2")
		n2.Set(func() { n2.Uncovered = testcluster.ErrDropped })
		w.Host("n1").Crash()
		w.Until(time.Minute, "the history has the promotion of n2", func() bool {
			history := n2.State().History
			_, noted := history[len(history)-1].PromotedIn()
			return noted && history[len(history)-1].Holder == "n2"
		})
	})
}

// TestSwitchReboots: nobody reaches anybody for a while. The control plane is silent meanwhile, and answers
// again without a restart. One that the kernel does not cover is stopped, and so is one that has waited too long.
func TestSwitchReboots(t *testing.T) {
	for _, c := range []struct {
		off       time.Duration
		uncovered error
		stops     bool
	}{{5 * time.Second, nil, false}, {20 * time.Second, nil, false}, {70 * time.Second, nil, true}, {20 * time.Second, errors.New("forwarded"), true}} {
		t.Run(fmt.Sprint(c.off, c.uncovered), func(t *testing.T) {
			testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				n1 := w.Host("n1")
				n1.Uncovered = c.uncovered
				n1.Adopt(100)
				w.Start()
				w.Steady("n1", 1)
				leveled(w)
				confirmedBy(n1, "n2")
				for _, h := range w.Hosts {
					w.Isolate(h, true)
				}
				if n := answersClients(n1, c.off); n > 0 {
					t.Errorf("%d requests are answered without a standby", n)
				}
				for _, h := range w.Hosts {
					w.Isolate(h, false)
				}
				if !c.stops {
					w.Until(2*time.Second, "n1 answers", func() bool { return answersClients(n1, 50*time.Millisecond) > 0 })
				}
				w.Ready("n1", 1)
				if stops := planeStops(w); (stops > 0) != c.stops {
					t.Errorf("the control plane was stopped %d times", stops)
				}
			})
		})
	}
}

// TestSwitchRebootsTwice: the lease lapses again while the master resumes. The promotion that this cuts off is no failure.
func TestSwitchRebootsTwice(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		n1.Set(func() { n1.ReadyAt = time.Now().Add(25 * time.Second) })
		for range 2 {
			for _, h := range w.Hosts {
				w.Isolate(h, true)
			}
			w.Until(time.Minute, "the lease has lapsed", func() bool { return n1.Phase() == lease.Named })
			for _, h := range w.Hosts {
				w.Isolate(h, false)
			}
			w.Until(time.Minute, "n1 has it again", func() bool { return n1.Phase() != lease.Named })
		}
		w.Ready("n1", 1)
		w.Undisturbed()
	})
}

// TestSilentMasterStops: a master that is cut off waits in silence beside the next one. It stops when it hears
// of that, or when its firewall is flushed.
func TestSilentMasterStops(t *testing.T) {
	for name, end := range map[string]func(*testcluster.World, *testcluster.Host){
		"newer term": func(w *testcluster.World, h *testcluster.Host) { w.Isolate(h, false) },
		"flush": func(w *testcluster.World, h *testcluster.Host) {
			allowOverlap(w) // until the agent has noticed
			h.Set(func() { h.FenceAt, h.NoWatch = 0, true })
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				n1 := w.Host("n1")
				n1.SetSynchronous(false)
				w.Isolate(n1, true)
				w.Follows("n1", 2)
				if n := answersClients(n1, 5*time.Second); n > 0 || !n1.Serving() {
					t.Errorf("n1 runs: %v, and has answered %d requests", n1.Serving(), n)
				}
				end(w, n1)
				w.Until(3*time.Second, "n1 has stopped", func() bool { return !n1.Serving() })
				w.Isolate(n1, false)
				w.Until(time.Minute, "n1 is a standby", func() bool { return n1.Phase() == lease.Standby })
			})
		})
	}
}

// TestAnnouncedRestart: the master's next agent takes longer than a lease. Nothing stops, unless it does not come at all.
func TestAnnouncedRestart(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		restart := func() {
			confirmedBy(n1, "n2")
			n1.Set(func() { n1.Restarting, n1.Upgraded = true, true })
			n1.Ends()
		}
		restart()
		n1.RequestFor(25 * time.Second)
		n1.Boot()
		w.Ready("n1", 1)
		w.Undisturbed()
		restart()
		n1.RequestFor(time.Second)
		if lost := w.Follows("n1", 2).LostFrom(n1); len(lost) > 0 {
			t.Errorf("lost: %v", lost)
		}
	})
}

// TestDeadMasterAlwaysReplaced: no number of earlier failovers keeps a standby from taking over.
func TestDeadMasterAlwaysReplaced(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		master := w.Host("n1")
		for term := uint64(2); term <= 6; term++ {
			master.Crash()
			next := w.Follows(master.Name, term)
			master.Boot()
			w.Steady(next.Name, term)
			master = next
		}
	})
}

// TestBusyStandbyComesLast: n2 would follow, but its card does not finish a write.
func TestBusyStandbyComesLast(t *testing.T) {
	for want, busy := range map[string]bool{"n2": false, "n3": true} {
		t.Run(want, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
				n1, n2 := w.Host("n1"), w.Host("n2")
				confirmedBy(n1, "n2", "n3")
				card := make(chan struct{})
				defer close(card)
				if busy {
					n2.Set(func() { n2.Hangs = card })
				}
				n1.Crash()
				if next := w.Follows("n1", 2); next.Name != want {
					t.Errorf("%s has taken over", next.Name)
				}
			})
		})
	}
}

// TestPromotionIsNoted: a new master knows no arbiter just when it notes its promotion, which the web UI and
// notifications wait for.
func TestPromotionIsNoted(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 v4 v5", func(t *testing.T, w *testcluster.World) {
		n2 := w.Host("n2")
		w.Until(time.Minute, "five vote", func() bool { return len(n2.Voters()) == 5 })
		w.Host("v3").BecomeArbiter()
		w.Ready("n1", 1)
		n2.Set(func() { n2.ReadyAt = time.Now().Add(12 * time.Second) })
		w.Host("n1").Crash()
		w.Until(time.Minute, "n2 is being promoted", func() bool { return n2.Phase() == lease.Promoting })
		release := holdRaft(w, n2)
		w.Follows("n1", 2)
		release()
		w.Until(time.Minute, "the history has the promotion", func() bool { return notedOfLastChange(n2, "n2 promoted in") })
	})
}
