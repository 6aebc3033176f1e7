package agent

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/util/wait"
)

// confirmedBy waits until exactly these standbys confirm the writes of h.
func (h *testHost) confirmedBy(nodes ...string) {
	h.w.t.Helper()
	h.w.until(2*time.Minute, h.name+" has its writes confirmed by "+strings.Join(nodes, ", "), func() bool {
		w := h.agent.synchronous.Writes()
		return w != nil && slices.Equal(w.By, nodes)
	})
}

// requestFor has a client on h write twenty times a second.
func (h *testHost) requestFor(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		h.request()
	}
}

// answersAll waits until no answer of h is held.
func (h *testHost) answersAll(within time.Duration) {
	h.w.t.Helper()
	h.w.until(within, h.name+" has answered each request", func() (yes bool) {
		h.set(func() { yes = len(h.unsent) == 0 })
		return yes
	})
}

// lostFrom returns the acknowledged writes of old that h does not have.
func (h *testHost) lostFrom(old *testHost) []uint64 {
	return slices.DeleteFunc(old.acknowledged(), func(rev uint64) bool { return hasRow(h.data().Rows, rev) })
}

// setSynchronous does what a reload does.
func (h *testHost) setSynchronous(on bool) {
	cfg, c := *h.cfg, *h.cfg.Candidate
	cfg.Candidate, c.Replica.Synchronous = &c, on
	h.cfg = &cfg
	h.agent.cluster.Live.Store(&cfg)
	h.agent.synchronous.Reconsider()
}

// warns waits until the status on h has a problem with these words.
func (h *testHost) warns(what, why string) {
	h.w.t.Helper()
	h.w.until(time.Minute, "status says "+what+", because "+why, func() bool {
		s, _ := h.ask().Status(h.w.t.Context())
		return slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.What, what) && strings.Contains(p.Why, why) })
	})
}

func (h *testHost) notedOfLastChange(text string) bool {
	return slices.ContainsFunc(h.lastChange().Notes, func(n string) bool { return strings.Contains(n, text) })
}

// cutOffWithClient cuts the master off while a client on it goes on writing, and returns what is lost.
func cutOffWithClient(w *world) (next *testHost, lost []uint64) {
	n1 := w.host("n1")
	n1.confirmedBy("n2")
	n1.requestFor(time.Second)
	w.isolate(n1, true)
	n1.requestFor(2 * time.Second)
	if s := n1.agent.synchronous.Writes(); (*testGate)(n1).IsShut() && !strings.Contains(s.Why, "answers wait") {
		w.t.Errorf("the master that is cut off says %+v", s)
	}
	n1.requestFor(6 * time.Second)
	next = w.follows("n1", 2)
	return next, next.lostFrom(n1)
}

func TestWholeNoLoss(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n2, lost := cutOffWithClient(w)
		if len(lost) > 0 || len(n1.acknowledged()) < 10 {
			t.Errorf("of %d acknowledged writes these are lost: %v", len(n1.acknowledged()), lost)
		}
		w.isolate(n1, false)
		n2.confirmedBy("n1")
		if !n2.notedOfLastChange("no acknowledged write is lost") || (*testGate)(n1).IsShut() {
			t.Errorf("the history has %q; the old master's rule is there: %v", n2.lastChange().Notes, (*testGate)(n1).IsShut())
		}
		if lost := n2.lostFrom(n1); len(lost) > 0 {
			t.Errorf("the old master has acknowledged %v while it stopped", lost)
		}
	})
}

// TestWholeStandbyDies: the API stands still for about a second, or for an election more, and goes on unprotected.
func TestWholeStandbyDies(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		n1.confirmedBy("n2")
		for limit, arbiter := range map[time.Duration]string{1500 * time.Millisecond: "v3", 3500 * time.Millisecond: "n2"} {
			w.host(arbiter).becomeArbiter()
			w.ready("n1", 1)
			n2.unplug()
			n1.request()
			n1.answersAll(limit)
			w.host("v3").warns("writes are not protected", "n2 ")
			if (*testGate)(n1).IsShut() {
				t.Error("the rule is still there")
			}
			n2.crash()
			n2.boot()
			n1.confirmedBy("n2")
		}
	})
}

// TestWholeOnlyConfirmersFollow: the standby that confirms is chosen before one with a higher priority. Without it
// the other takes over all the same, and the history says what that may cost.
func TestWholeOnlyConfirmersFollow(t *testing.T) {
	for _, both := range []bool{false, true} {
		t.Run(map[bool]string{false: "the master dies", true: "and its confirmer"}[both], func(t *testing.T) {
			whole(t, "n1 n2 n3 v4 v5", func(t *testing.T, w *world) {
				n1, n3 := w.host("n1"), w.host("n3")
				n3.cfg.Candidate.Priority, n3.cfg.Candidate.Replica.Synchronous = 9, false
				n1.adopt(100)
				w.start()
				w.steady("n1", 1)
				n1.confirmedBy("n2")
				w.until(time.Minute, "five vote, and n3 is in sync", func() bool { return len(n1.voters()) == 5 && slices.Contains(n1.state().InSync, "n3") })
				want, note := "n2", "no acknowledged write is lost"
				if n1.unplug(); both {
					w.host("n2").unplug()
					want, note = "n3", "the last writes may be lost"
				}
				if next := w.follows("n1", 2); next.name != want || !next.notedOfLastChange(note) {
					t.Errorf("%s took over, want %s; the history has %q", next.name, want, next.lastChange().Notes)
				}
			})
		})
	}
}

// TestWholeMasterBootsAtOnce: a master that is back within its lease has lost what was not on its disk.
func TestWholeMasterBootsAtOnce(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n1.confirmedBy("n2")
		before := n1.data()
		n1.requestFor(time.Second)
		n1.answersAll(time.Second)
		n1.crash()
		n1.set(func() { n1.own, n1.lostTail = before, true })
		n1.boot()
		if lost := w.follows("n1", 2).lostFrom(n1); len(lost) > 0 {
			t.Errorf("lost: %v", lost)
		}
	})
}

// TestWholeGateOutlivesAgent: the rule stays when the agent is killed, and when it restarts. Each request
// gets its answer.
func TestWholeGateOutlivesAgent(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		for _, killed := range []bool{true, false} {
			n1.confirmedBy("n2")
			had := len(n1.acknowledged())
			w.isolate(n1, killed) // a process that is killed says nothing more
			n1.set(func() { n1.restarting = true })
			n1.ends()
			w.isolate(n1, false)
			if n1.request(); !(*testGate)(n1).IsShut() {
				t.Errorf("killed: %v, and the rule is gone", killed)
			}
			n1.boot()
			w.until(3*time.Second, "the request is answered", func() bool { return len(n1.acknowledged()) == had+1 })
		}
		n1.confirmedBy("n2")
		h, err := n1.ask().History(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if notes := strings.Join(h.Changes[0].Notes, "\n"); strings.Count(notes, "n1 promoted in") != 1 || strings.Count(notes, "n1 resumed its term in") != 2 {
			t.Errorf("after two restarts the history has:\n%s", notes)
		}
		n2.shutdown()
		if n1.request(); (*testGate)(n1).IsShut() {
			n1.answersAll(100 * time.Millisecond) // a standby that stops in order leaves first
		}
		w.until(time.Second, "n1 is still the master", func() bool { return n1.term() == 1 && n1.serving() })
	})
}

// TestWholeUnprotected: whatever keeps the copy from being synchronous, the API answers, and status says why.
func TestWholeUnprotected(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2, v3 := w.host("n1"), w.host("n2"), w.host("v3")
		for _, c := range []struct {
			why string
			set func(on bool)
		}{
			{"n2 is not set to confirm", func(on bool) { n2.setSynchronous(!on) }},
			{"the voter v3 has an older relevo", func(on bool) {
				v3.agent.cluster.SetTag(cluster.TagConfirms, map[bool]string{false: cluster.ConfirmsOff}[on])
			}},
			{"no queue here", func(on bool) {
				n1.set(func() { n1.noQueue = map[bool]error{true: errors.New("no queue here")}[on] })
				n1.setSynchronous(false)
				w.until(time.Minute, "the rule is gone, so that the next needs a queue", func() bool { return !(*testGate)(n1).IsShut() })
				n1.setSynchronous(true)
			}},
		} {
			n1.confirmedBy("n2")
			c.set(true)
			v3.warns("writes are not protected", c.why)
			n1.request()
			n1.answersAll(time.Second)
			c.set(false)
		}

		n1.confirmedBy("n2")
		n1.set(func() { n1.shut = false; wait.Wake(n1.news) })
		v3.warns("the firewall of n1 was flushed", "")
		if !(*testGate)(n1).IsShut() {
			t.Error("the rule is not back")
		}

		n2.setSynchronous(false)
		n1.confirmedBy()
		w.until(time.Second, "the rule is gone", func() bool { return !(*testGate)(n1).IsShut() })
		n1.set(func() { n1.shut = true }) // a saved firewall is loaded
		n1.request()
		n1.answersAll(10 * time.Second)
		n2.setSynchronous(true)
		n1.confirmedBy("n2")

		// In a pause the master needs neither a standby nor a quorum.
		if _, err := n1.ask().Do(t.Context(), api.Order{Verb: api.VerbPause, By: "ann"}); err != nil {
			t.Fatal(err)
		}
		w.until(time.Second, "n1 knows of the pause", func() bool { return n1.state().Pause.Phase != "" })
		w.isolate(n1, true)
		n1.request()
		n1.answersAll(time.Second)
	})
}

// TestWholeClientsConnectAgain: the next master prods the clients that the last one had in its last second.
func TestWholeClientsConnectAgain(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		kubelet := netip.MustParseAddrPort("10.0.0.9:40000")
		for _, c := range []netip.AddrPort{netip.MustParseAddrPort("10.0.0.8:40000"), kubelet} {
			n1.set(func() { n1.connected = []netip.AddrPort{c} })
			time.Sleep(1100 * time.Millisecond)
		}
		n1.unplug()
		n2 := w.follows("n1", 2)
		time.Sleep(10 * time.Second)
		n2.set(func() {
			if want := []netip.AddrPort{kubelet, kubelet, kubelet}; !slices.Equal(n2.prodded, want) {
				t.Errorf("prodded: %v, want %v", n2.prodded, want)
			}
		})
	})
}
