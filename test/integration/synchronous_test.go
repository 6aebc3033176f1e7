package integration

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/test/testcluster"
)

// confirmedBy waits until exactly these standbys confirm the writes of h.
func confirmedBy(h *testcluster.Host, nodes ...string) {
	h.World.T.Helper()
	h.World.Until(2*time.Minute, h.Name+" has its writes confirmed by "+strings.Join(nodes, ", "), func() bool {
		w := h.Agent.Synchronous.Writes()
		return w != nil && slices.Equal(w.By, nodes)
	})
}

// answersAll waits until no answer of h is held.
func answersAll(h *testcluster.Host, within time.Duration) {
	h.World.T.Helper()
	h.World.Until(within, h.Name+" has answered each request", func() (yes bool) {
		h.Set(func() { yes = len(h.Unsent) == 0 })
		return yes
	})
}

// warns waits until the status on h has a problem with these words.
func warns(h *testcluster.Host, what, why string) {
	h.World.T.Helper()
	h.World.Until(time.Minute, "status says "+what+", because "+why, func() bool {
		s, _ := h.Ask().Status(h.World.T.Context())
		return slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.What, what) && strings.Contains(p.Why, why) })
	})
}

func notedOfLastChange(h *testcluster.Host, text string) bool {
	return slices.ContainsFunc(h.LastChange().Notes, func(n string) bool { return strings.Contains(n, text) })
}

// cutOffWithClient cuts the master off while a client on it goes on writing, and returns what is lost.
func cutOffWithClient(w *testcluster.World) (next *testcluster.Host, lost []uint64) {
	n1 := w.Host("n1")
	confirmedBy(n1, "n2")
	n1.RequestFor(time.Second)
	w.Isolate(n1, true)
	n1.RequestFor(2 * time.Second)
	var held bool
	n1.Set(func() { held = len(n1.Unsent) > 1 })
	if s := n1.Agent.Synchronous.Writes(); held && !strings.Contains(s.Why, "answers wait") {
		w.T.Errorf("the master that is cut off says %+v", s)
	}
	n1.RequestFor(6 * time.Second)
	next = w.Follows("n1", 2)
	return next, next.LostFrom(n1)
}

func TestNoLoss(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		n2, lost := cutOffWithClient(w)
		if len(lost) > 0 || len(n1.Acknowledged()) < 10 {
			t.Errorf("of %d acknowledged writes these are lost: %v", len(n1.Acknowledged()), lost)
		}
		w.Isolate(n1, false)
		confirmedBy(n2, "n1")
		if !notedOfLastChange(n2, "no acknowledged write is lost") || (*testcluster.Gate)(n1).IsShut() {
			t.Errorf("the history has %q; the old master's rule is there: %v", n2.LastChange().Notes, (*testcluster.Gate)(n1).IsShut())
		}
		if lost := n2.LostFrom(n1); len(lost) > 0 {
			t.Errorf("the old master has acknowledged %v while it stopped", lost)
		}
	})
}

// TestStandbyDies: the API stands still for about a second, or for an election more, and goes on unprotected.
func TestStandbyDies(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		confirmedBy(n1, "n2")
		for limit, arbiter := range map[time.Duration]string{1500 * time.Millisecond: "v3", 3500 * time.Millisecond: "n2"} {
			w.Host(arbiter).BecomeArbiter()
			w.Ready("n1", 1)
			n2.Unplug()
			n1.Request()
			answersAll(n1, limit)
			warns(w.Host("v3"), "writes are not protected", "n2 ")
			n2.Crash()
			n2.Boot()
			confirmedBy(n1, "n2")
		}
	})
}

// TestOnlyConfirmersFollow: the standby that confirms is chosen before one with a higher priority. Without it
// the other takes over all the same, and the history says what that may cost.
func TestOnlyConfirmersFollow(t *testing.T) {
	for _, both := range []bool{false, true} {
		t.Run(map[bool]string{false: "the master dies", true: "and its confirmer"}[both], func(t *testing.T) {
			testcluster.Run(t, "n1 n2 n3 v4 v5", func(t *testing.T, w *testcluster.World) {
				n1, n3 := w.Host("n1"), w.Host("n3")
				n3.Config.Candidate.Priority, n3.Config.Candidate.Replica.Synchronous = 9, false
				n1.Adopt(100)
				w.Start()
				w.Steady("n1", 1)
				confirmedBy(n1, "n2")
				w.Until(time.Minute, "five vote, and n3 is in sync", func() bool { return len(n1.Voters()) == 5 && slices.Contains(n1.State().InSync, "n3") })
				want, note := "n2", "no acknowledged write is lost"
				if n1.Unplug(); both {
					w.Host("n2").Unplug()
					want, note = "n3", "the last writes may be lost"
				}
				if next := w.Follows("n1", 2); next.Name != want || !notedOfLastChange(next, note) {
					t.Errorf("%s took over, want %s; the history has %q", next.Name, want, next.LastChange().Notes)
				}
			})
		})
	}
}

// TestMasterBootsAtOnce: a master that is back within its lease has lost what was not on its disk.
func TestMasterBootsAtOnce(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		confirmedBy(n1, "n2")
		before := n1.Data()
		n1.RequestFor(time.Second)
		answersAll(n1, time.Second)
		n1.Crash()
		n1.Set(func() { n1.OwnData, n1.LostTail = before, true })
		n1.Boot()
		if lost := w.Follows("n1", 2).LostFrom(n1); len(lost) > 0 {
			t.Errorf("lost: %v", lost)
		}
	})
}

// TestGateOutlivesAgent: the rule stays when the agent is killed, and when it restarts. Each request
// gets its answer.
func TestGateOutlivesAgent(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		for _, killed := range []bool{true, false} {
			confirmedBy(n1, "n2")
			had := len(n1.Acknowledged())
			w.Isolate(n1, killed) // a process that is killed says nothing more
			n1.Set(func() { n1.Restarting = true })
			n1.Ends()
			w.Isolate(n1, false)
			if n1.Request(); !(*testcluster.Gate)(n1).IsShut() {
				t.Errorf("killed: %v, and the rule is gone", killed)
			}
			n1.Boot()
			w.Until(3*time.Second, "the request is answered", func() bool { return len(n1.Acknowledged()) == had+1 })
		}
		confirmedBy(n1, "n2")
		h, err := n1.Ask().History(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if notes := strings.Join(h.Changes[0].Notes, "\n"); strings.Count(notes, "n1 promoted in") != 1 || strings.Count(notes, "n1 resumed its term in") != 2 {
			t.Errorf("after two restarts the history has:\n%s", notes)
		}
		n2.Shutdown()
		if n1.Request(); (*testcluster.Gate)(n1).IsShut() {
			answersAll(n1, 100*time.Millisecond) // a standby that stops in order leaves first
		}
		w.Until(time.Second, "n1 is still the master", func() bool { return n1.Term() == 1 && n1.Serving() })
	})
}

// TestUnprotected: whatever keeps the copy from being synchronous, the API answers, and status says why.
func TestUnprotected(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
		for _, c := range []struct {
			why string
			set func(on bool)
		}{
			{"n2 is not set to confirm", func(on bool) { n2.SetSynchronous(!on) }},
			{"no queue here", func(on bool) {
				n1.Set(func() { n1.NoQueue = map[bool]error{true: errors.New("no queue here")}[on] })
				n1.SetSynchronous(false)
				w.Until(time.Minute, "the rule is gone, so that the next needs a queue", func() bool { return !(*testcluster.Gate)(n1).IsShut() })
				n1.SetSynchronous(true)
			}},
		} {
			confirmedBy(n1, "n2")
			c.set(true)
			warns(v3, "writes are not protected", c.why)
			n1.Request()
			answersAll(n1, time.Second)
			n1.Set(func() { n1.GateShut = true }) // a saved firewall is loaded
			n1.Request()
			answersAll(n1, 10*time.Second)
			c.set(false)
		}

		confirmedBy(n1, "n2")
		n1.Set(func() { n1.GateShut = false; wait.Wake(n1.News) })
		warns(v3, "the firewall of n1 was flushed", "")
		if !(*testcluster.Gate)(n1).IsShut() {
			t.Error("the rule is not back")
		}

		// In a pause the master needs neither a standby nor a quorum.
		if _, err := n1.Ask().Do(t.Context(), api.Order{Verb: api.VerbPause, By: "ann"}); err != nil {
			t.Fatal(err)
		}
		w.Until(time.Second, "n1 knows of the pause", func() bool { return n1.State().Pause.Phase != "" })
		w.Isolate(n1, true)
		n1.Request()
		answersAll(n1, time.Second)
	})
}

// TestClientsConnectAgain: the next master prods the clients that the last one had in its last second.
func TestClientsConnectAgain(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		kubelet := netip.MustParseAddrPort("10.0.0.9:40000")
		for _, c := range []netip.AddrPort{netip.MustParseAddrPort("10.0.0.8:40000"), kubelet} {
			n1.Set(func() { n1.Connections = []netip.AddrPort{c} })
			time.Sleep(1100 * time.Millisecond)
		}
		n1.Unplug()
		n2 := w.Follows("n1", 2)
		time.Sleep(10 * time.Second)
		n2.Set(func() {
			if want := []netip.AddrPort{kubelet, kubelet, kubelet}; !slices.Equal(n2.Prodded, want) {
				t.Errorf("prodded: %v, want %v", n2.Prodded, want)
			}
		})
	})
}

// TestSlowStandbyIsNamed: writes do not wait for a slow standby while a quick one confirms them, and no longer than that.
func TestSlowStandbyIsNamed(t *testing.T) {
	testcluster.Run(t, "n1 n2 n3 v4", func(t *testing.T, w *testcluster.World) {
		w.StartReplicating()
		n1, n3 := w.Host("n1"), w.Host("n3")
		confirmedBy(n1, "n2", "n3")
		w.Net.SetLatency(n3.IP, 80*time.Millisecond)
		for range 30 {
			n1.Request()
			time.Sleep(time.Second)
		}
		s := n1.MustStatus()
		if !slices.Equal(s.Writes.By, []string{"n2"}) || !slices.Equal(s.Writes.Slow, []string{"n3"}) || s.Failover.To != "n2" || s.Degraded() {
			t.Errorf("the status has %+v, %+v and %+v", s.Writes, s.Failover, s.Problems)
		}
		w.Host("n2").Crash()
		n1.Request()
		confirmedBy(n1, "n3")
	})
}

// TestSlowStandbyDoesNotBecomeArbiter: the master hands that role to the quick one, whichever comes first in Raft's list.
func TestSlowStandbyDoesNotBecomeArbiter(t *testing.T) {
	t.Parallel()
	for slow, quick := range map[string]string{"n2": "n3", "n3": "n2"} {
		t.Run(slow, func(t *testing.T) {
			testcluster.Run(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
				w.StartReplicating()
				n1 := w.Host("n1")
				confirmedBy(n1, "n2", "n3")
				w.Net.SetLatency(w.Host(slow).IP, 80*time.Millisecond)
				for range 30 {
					n1.Request()
					time.Sleep(time.Second)
				}
				n1.BecomeArbiter()
				w.Until(time.Minute, "the master hands the role on", func() bool { return n1.Arbiter() != "" && !n1.IsArbiter() })
				if arbiter := n1.Arbiter(); arbiter != quick {
					t.Errorf("%s is the arbiter, and the writes are %+v", arbiter, n1.MustStatus().Writes)
				}
			})
		})
	}
}
