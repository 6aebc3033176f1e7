package integration

import (
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// storedBy waits until exactly these hosts store the lasting writes of h.
func storedBy(h *testcluster.Host, nodes ...string) {
	h.World.T.Helper()
	h.World.Until(2*time.Minute, h.Name+" has its writes stored by "+strings.Join(nodes, ", "), func() bool {
		w := h.Agent.Synchronous.Writes()
		return w != nil && slices.Equal(w.Stored, nodes)
	})
}

// foundStoring returns the master and the standby of a cluster in which both store, and the voter is the arbiter.
func foundStoring(w *testcluster.World) (n1, n2 *testcluster.Host) {
	foundWithLease(w, 6*time.Second, "v3")
	storedBy(w.Host("n1"), "n1", "n2")
	return w.Host("n1"), w.Host("n2")
}

// busyCard keeps the flushes of a host from ending, until done is called. A world cannot end before that.
func busyCard(h *testcluster.Host) (done func()) {
	hangs := make(chan struct{})
	h.Set(func() { h.Hangs = hangs })
	return sync.OnceFunc(func() {
		h.Set(func() { h.Hangs = nil })
		close(hangs)
	})
}

// loseUnflushed cuts all power. The master n1 and its standby keep only what they have flushed.
func loseUnflushed(w *testcluster.World, thenEnd func()) {
	n1, n2 := w.Host("n1"), w.Host("n2")
	var own, replica testcluster.DataState
	n1.Set(func() { own = n1.Flushed })
	n2.Set(func() { replica = n2.Flushed })
	w.Abruptly(func() {
		for _, h := range w.Hosts {
			h.Unplug()
		}
	})
	thenEnd()
	w.CutAllPower()
	n1.Set(func() { n1.OwnData, n1.LostTail = own, true })
	n2.Set(func() { n2.CopyData = replica })
}

// staysWithoutMaster fails the test if a host serves within three times the longest wait for a master.
func staysWithoutMaster(w *testcluster.World) {
	w.T.Helper()
	for range 180 {
		if time.Sleep(time.Second); w.Master() != "" {
			w.T.Fatalf("%s serves", w.Master())
		}
	}
}

// plannedRescue returns the forced failover to node as the web UI orders it, if the status on h offers that.
func plannedRescue(h *testcluster.Host, node string) api.Order {
	h.World.T.Helper()
	rescue := h.MustStatus().Rescue
	plan := h.MustOrder(api.Order{Verb: api.VerbFailover, To: node, Force: true, DryRun: true}).Plan
	if rescue == nil || *rescue != (api.Rescue{Verb: api.VerbFailover, Node: node}) || !plan.Possible {
		h.World.T.Fatalf("the status offers %+v, with the plan %+v", rescue, plan)
	}
	time.Sleep(10 * time.Second) // Its reader takes some time.
	return api.Order{Verb: api.VerbFailover, To: node, Force: true, Digest: plan.Digest}
}

// followsAdvice types the forced failover to node that a problem of the status on h names.
func followsAdvice(h *testcluster.Host, code api.Code, node string) {
	w := h.World
	w.T.Helper()
	if p := awaitProblem(h, code); !strings.Contains(p.Do, "sudo relevo failover "+node+" --force") {
		w.T.Fatalf("the status has %+v", p)
	}
	h.MustOrder(plannedRescue(h, node))
	w.Until(2*time.Minute, node+" serves", func() bool { return w.Master() == node })
}

// TestBlackoutUnderWrites: all lose power, also beside a busy card, and then one candidate stays off. The other serves
// with every acknowledged write, or waits for it or a person.
func TestBlackoutUnderWrites(t *testing.T) {
	for _, c := range []struct {
		name, busy, late string
		waits            api.Code
	}{
		{"the master stays off", "", "n1", ""},
		{"the standby stays off", "", "n2", ""},
		{"the busy master stays off", "n1", "n1", ""},
		{"the busy standby stays off", "n2", "n2", ""},
		{"only the master had stored", "n2", "n1", api.CodeMasterSilent},
		{"only the standby had stored", "n1", "n2", api.CodeDataElsewhere},
	} {
		for _, returns := range []bool{true, false}[:1+min(1, len(c.waits))] {
			t.Run(c.name+map[bool]string{false: ", for good"}[returns], func(t *testing.T) {
				testcluster.Run(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
					n1, _ := foundStoring(w)
					endBusy := func() {}
					if c.busy != "" {
						endBusy = busyCard(w.Host(c.busy))
					}
					defer endBusy()
					n1.RequestFor(2 * time.Second)
					if n := len(n1.Acknowledged()); n < 30 {
						t.Errorf("only %d of 40 writes are answered", n)
					}
					loseUnflushed(w, endBusy)
					early := map[string]string{"n1": "n2", "n2": "n1"}[c.late]
					bootHosts(w, early, "v3")
					if c.waits != "" {
						staysWithoutMaster(w)
						if !returns {
							followsAdvice(w.Host("v3"), c.waits, early)
							return
						}
						bootHosts(w, c.late)
					}
					w.Until(90*time.Second, "a master serves", func() bool { return w.Master() != "" })
					if lost := w.Host(w.Master()).LostFrom(n1); len(lost) > 0 {
						t.Errorf("%s lacks %v", w.Master(), lost)
					}
				})
			})
		}
	}
}

// loseStandbyThenMaster cuts the standby off from some hosts, and 2 s later the master's power. Then the standby returns.
// If it was cut off from v3 too, that may lose its quorum for a moment, and forget how far behind the standby is.
func loseStandbyThenMaster(w *testcluster.World, write func(*testcluster.Host), from ...string) (n1, n2 *testcluster.Host) {
	n1, n2 = foundStoring(w)
	for _, name := range from {
		w.Cut(n2, w.Host(name), true)
	}
	for range 20 {
		write(n1)
		time.Sleep(100 * time.Millisecond)
	}
	if len(n1.Acknowledged()) < 15 {
		w.T.Errorf("only %d of 20 writes are answered", len(n1.Acknowledged()))
	}
	n1.Unplug()
	w.Isolate(n2, false)
	w.Cut(n1, n2, true)
	n1.Ends()
	w.Isolate(n1, false)
	return n1, n2
}

func TestStandbyCutOffFirst(t *testing.T) {
	for name, play := range map[string]func(*testing.T, *testcluster.World){
		"it waits for the master": func(t *testing.T, w *testcluster.World) {
			n1, _ := loseStandbyThenMaster(w, (*testcluster.Host).Request, "n1", "v3")
			staysWithoutMaster(w)
			n1.Boot()
			w.Ready("n1", 1)
		},
		"or for a person": func(t *testing.T, w *testcluster.World) {
			_, n2 := loseStandbyThenMaster(w, (*testcluster.Host).Request, "n1")
			time.Sleep(30 * time.Second)
			if _, err := n2.Order(api.Order{Verb: api.VerbFailover}); err == nil || !strings.Contains(err.Error(), "may lack writes") {
				t.Errorf("a failover without force: %v", err)
			}
			followsAdvice(n2, api.CodeMasterSilent, "n2")
		},
		"who may agree in advance": func(t *testing.T, w *testcluster.World) {
			w.AcceptLostWrites()
			n1, _ := loseStandbyThenMaster(w, (*testcluster.Host).Request, "n1")
			if n2 := w.Follows("n1", 2); len(n2.LostFrom(n1)) == 0 || !notedOfLastChange(n2, "may be lost") {
				t.Errorf("%v are lost, and the history has %q", n2.LostFrom(n1), n2.LastChange().Notes)
			}
		},
		"Leases are not waited for": func(t *testing.T, w *testcluster.World) {
			loseStandbyThenMaster(w, (*testcluster.Host).RenewLease, "n1", "v3")
			if n2 := w.Follows("n1", 2); !notedOfLastChange(n2, lease.LastingNote("n2")) {
				t.Errorf("the history has %q", n2.LastChange().Notes)
			}
		},
	} {
		t.Run(name, func(t *testing.T) { testcluster.Run(t, "n1 n2 v3", play) })
	}
}

// restartSuccessor cuts the master's power, and then that of its successor, which has the last writes only in memory. It
// boots both, and returns the acknowledged writes that are lost.
func restartSuccessor(w *testcluster.World) []uint64 {
	n1, n2 := foundStoring(w)
	endBusy := busyCard(n2)
	defer endBusy()
	n1.RequestFor(2 * time.Second)
	installs := make(chan struct{})
	n2.HangDisk(installs)
	n1.Crash()
	w.Until(time.Minute, "n2 has the next term", func() bool { return n2.Phase() == lease.Promoting })
	n2.Unplug()
	endBusy()
	close(installs)
	n2.Crash()
	n2.HangDisk(nil)
	n2.Set(func() { n2.CopyData = n2.Flushed })
	n2.Boot()
	time.Sleep(3 * time.Minute)
	n1.Boot()
	w.Until(2*time.Minute, "a master serves", func() bool { return w.Master() != "" })
	return w.Host(w.Master()).LostFrom(n1)
}

func TestSuccessorRestarts(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		if lost := restartSuccessor(w); len(lost) > 0 {
			t.Errorf("lost: %v", lost)
		}
	})
}

// TestFirstWriteOfTerm: a client writes as soon as the new master's API runs, which then loses power.
func TestFirstWriteOfTerm(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4 v5", func(t *testing.T, w *testcluster.World) {
		confirmedBy(w.Host("n1"), "n2", "n3")
		w.Until(time.Minute, "five vote", func() bool { return len(w.Host("n1").Voters()) == 5 })
		w.Host("n1").Unplug()
		var first *testcluster.Host
		for first == nil || len(first.Acknowledged()) == 0 {
			if m := w.Master(); m != "" {
				first = w.Host(m)
				first.Request()
			}
			time.Sleep(10 * time.Millisecond)
		}
		first.Unplug()
		if lost := w.Follows(first.Name, 3).LostFrom(first); len(lost) > 0 {
			t.Errorf("lost: %v", lost)
		}
	})
}

// TestLoneMasterStores: without a standby a lasting write waits for the master's disk, and the status says so at once.
func TestLoneMasterStores(t *testing.T) {
	for name, end := range map[string]func(n1 *testcluster.Host, diskAnswers func()){
		"until that answers": func(n1 *testcluster.Host, diskAnswers func()) {
			diskAnswers()
			storedBy(n1, "n1")
		},
		"or until a pause": func(n1 *testcluster.Host, _ func()) { n1.MustOrder(api.Order{Verb: api.VerbPause}) },
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				n1, n2 := foundStoring(w)
				n2.Shutdown()
				done := busyCard(n1)
				defer done()
				n1.RenewLease()
				answersAll(n1, 100*time.Millisecond)
				n1.Request()
				time.Sleep(2 * time.Second)
				if _, found := w.Host("v3").ProblemWith(api.CodeWritesHeld); !found {
					t.Error("the status does not say that writes wait")
				}
				if time.Sleep(3 * time.Minute); len(n1.Acknowledged()) > 1 {
					t.Error("a write that is on no disk is answered")
				}
				end(n1, done)
				answersAll(n1, 2*time.Second)
				if p, found := n1.ProblemWith(api.CodeWritesHeld); found {
					t.Errorf("afterwards: %+v", p)
				}
			})
		})
	}
}

// TestUnreadableDatastoreAcknowledgesNothing: a gate that gives up does not let a write pass that no disk has.
func TestUnreadableDatastoreAcknowledgesNothing(t *testing.T) {
	for name, fail := range map[string]func(*testcluster.Host) (repair func()){
		"the disk hangs": busyCard,
		"it refuses": func(h *testcluster.Host) func() {
			h.Set(func() { h.Refuses = syscall.EIO })
			return func() {}
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				n1, n2 := foundStoring(w)
				n2.Shutdown()
				defer fail(n1)()
				n1.Set(func() { n1.Unreadable = true })
				n1.Request()
				if time.Sleep(2 * time.Minute); len(n1.Acknowledged()) > 0 {
					t.Error("a write that is on no disk is answered")
				}
			})
		})
	}
}
