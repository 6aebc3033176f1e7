package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// blackoutWithImage leaves all hosts off, and one with an image that lacks the returned row.
func blackoutWithImage(w *testcluster.World, putBack func()) (last uint64) {
	last = w.WriteReplicated()
	w.CutAllPower()
	putBack()
	return last
}

func bootHosts(w *testcluster.World, names ...string) {
	for _, name := range names {
		w.Host(name).Boot()
	}
}

func switchTo(w *testcluster.World, name string) {
	w.Until(time.Minute, "a switchover begins", func() bool {
		_, err := w.Host(name).Order(api.Order{Verb: api.VerbSwitchover, To: name})
		return err == nil
	})
	w.InSync(name)
	if h := w.Host(name); len(w.Hosts) == 2 && h.Config.Voter {
		votesAlone(w, h)
	}
}

func awaitProblem(h *testcluster.Host, code api.Code) (p api.Problem) {
	h.World.T.Helper()
	h.World.Until(2*time.Minute, h.Name+" reports "+string(code), func() (found bool) {
		p, found = h.ProblemWith(code)
		return found
	})
	return p
}

// rewinds are the ways in which a disk goes back in time. Each returns a row that only another disk has then.
var rewinds = []struct {
	name, hosts string
	protection  string // without which the row is lost; "" = the case is no control
	play        func(w *testcluster.World) uint64
}{
	{"blackout", "n1 n2 v3", "comparison", rewindInBlackout},
	{"lone voter", "n1 n2", "comparison", rewindInBlackout},
	{"late standby", "n1 n2 v3", "patience", func(w *testcluster.World) uint64 {
		n1 := w.Host("n1")
		old := n1.Data()
		last := blackoutWithImage(w, func() { n1.OwnData, n1.LostTail = old, true })
		bootHosts(w, "n1", "v3")
		time.Sleep(45 * time.Second)
		bootHosts(w, "n2")
		return last
	}},
	{"standby that was cut off", "n1 n2 v3", "", func(w *testcluster.World) uint64 {
		n1, n2 := w.Host("n1"), w.Host("n2")
		n1.SetSynchronous(false)
		old, last := n1.Data(), w.WriteReplicated()
		w.Isolate(n2, true)
		w.Until(time.Minute, "n2 is out of sync", func() bool { return !slices.Contains(n1.State().InSync, "n2") })
		time.Sleep(time.Minute)
		n1.Crash()
		n1.OwnData, n1.LostTail = old, true
		w.Isolate(n2, false)
		time.Sleep(time.Minute)
		n1.Boot()
		return last
	}},
	{"reboot within the lease", "n1 n2 v3", "", func(w *testcluster.World) uint64 {
		n1 := w.Host("n1")
		n1.SetSynchronous(false)
		putBack, last := n1.Image(), w.WriteReplicated()
		n1.Crash()
		putBack()
		n1.Boot()
		return last
	}},
	{"image of a standby, which then was promoted", "n1 n2 v3", "comparison", func(w *testcluster.World) uint64 {
		putBack := w.Host("n2").Image()
		switchTo(w, "n2")
		defer w.Start()
		return blackoutWithImage(w, putBack)
	}},
	{"image of an earlier mastership", "n1 n2 v3", "", rewindTwoTerms},
	{"lone voter of an earlier term", "n1 n2", "", func(w *testcluster.World) uint64 {
		w.Keyed()
		last, n2 := rewindTwoTerms(w), w.Host("n2")
		for _, h := range w.Hosts {
			if p := awaitProblem(h, api.CodeNoQuorumRenewal); !strings.Contains(p.Do, "`sudo relevo recover` on n2") || w.Master() != "" {
				w.T.Errorf("master %q, and %s reports %+v", w.Master(), h.Name, p)
			}
			if rescue := h.MustStatus().Rescue; rescue == nil || rescue.Node != "n2" {
				w.T.Errorf("%s offers %+v", h.Name, rescue)
			}
		}
		w.Host("n1").Crash()
		recoverWithout(n2, strings.Join(recoverable(n2).Lost, ","))
		return last
	}},
	{"lone voter that has given its vote away since", "n1 n2", "", func(w *testcluster.World) uint64 { return rewindSwitchovers(w, "n2") }},
	{"the preferred standby", "n1 n2 n3", "", func(w *testcluster.World) uint64 {
		n2 := w.Host("n2")
		var old testcluster.DataState
		n2.Set(func() { old = n2.CopyData })
		defer bootHosts(w, "n2", "n3")
		return blackoutWithImage(w, func() { n2.CopyData, n2.Config.Candidate.Priority = old, 9 })
	}},
	{"the standby fails at first", "n1 n2 v3", "comparison", func(w *testcluster.World) uint64 {
		n1, n2 := w.Host("n1"), w.Host("n2")
		old, last := n1.Data(), w.WriteReplicated()
		n2.Set(func() { n2.StartErr = testcluster.ErrOff })
		n1.Crash()
		n1.OwnData = old
		w.Until(time.Minute, "n2 gets the term", func() bool { return n2.Term() == 2 })
		n1.Boot()
		w.Until(2*time.Minute, "n1 gets the next", func() bool { return n2.Term() == 3 })
		n2.Set(func() { n2.StartErr = nil })
		return last
	}},
	{"datastore replaced under the agent", "n1 n2 v3", "comparison", func(w *testcluster.World) uint64 {
		n1 := w.Host("n1")
		old, last := n1.Data(), w.WriteReplicated()
		n1.Set(func() { n1.OwnData = old })
		time.Sleep(5 * time.Second)
		return last
	}},
}

func rewindInBlackout(w *testcluster.World) uint64 {
	defer w.Start()
	return blackoutWithImage(w, w.Host("n1").Image())
}

func rewindTwoTerms(w *testcluster.World) uint64 { return rewindSwitchovers(w, "n2", "n1") }

// rewindSwitchovers gives n1 its image from before the switchovers to these hosts.
func rewindSwitchovers(w *testcluster.World, to ...string) uint64 {
	putBack := w.Host("n1").Image()
	for _, name := range to {
		switchTo(w, name)
	}
	last, n1 := blackoutWithImage(w, putBack), w.Host("n1")
	w.Start()
	select {
	case <-n1.Done: // it has found its vote too old
		n1.Boot() // as systemd does
	case <-time.After(30 * time.Second):
	}
	return last
}

func TestNewestDataWins(t *testing.T) {
	for _, c := range rewinds {
		t.Run(c.name, func(t *testing.T) {
			testcluster.Run(t, c.hosts, func(t *testing.T, w *testcluster.World) {
				w.StartReplicating()
				w.RecoversRow(c.play(w))
			})
		})
	}
}

// TestOutdatedWayOut: the host with the newest data does not take over by itself, and each advised command works.
func TestOutdatedWayOut(t *testing.T) {
	for command, order := range map[string]api.Order{
		"failover n2 --force": {Verb: api.VerbFailover, To: "n2", Force: true},
		"failover n1 --force": {Verb: api.VerbFailover, To: "n1", Force: true},
		"resume":              {Verb: api.VerbResume},
	} {
		t.Run(command, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
				v3, paused := w.Host("v3"), order.Verb == api.VerbResume
				if paused {
					v3.MustOrder(api.Order{Verb: api.VerbPause})
				}
				last := blackoutWithImage(w, w.Host("n1").Image())
				w.Host("n2").Config.Candidate.Never = !paused
				w.Start()
				time.Sleep(2 * time.Minute)
				if p := awaitProblem(v3, api.CodeDataOutdated); !strings.Contains(p.Do, command) || w.Master() != "" || v3.Term() != 1 {
					t.Fatalf("master %q in term %d, with %+v", w.Master(), v3.Term(), p)
				}
				if order.To == "n2" {
					order = plannedRescue(v3, "n2")
				}
				v3.MustOrder(order)
				if rollBack := order.To == "n1"; w.NextServes(last) == rollBack {
					t.Errorf("%s serves up to revision %d", w.Master(), w.Host(w.Master()).Data().Last())
				} else if rollBack {
					awaitProblem(v3, api.CodeWritesLost)
				}
			})
		})
	}
}

// loseToAbsentStandby has n1 serve an old datastore while n2 is off. It returns what n2 does when it is back.
func loseToAbsentStandby(w *testcluster.World) (reported, pinned bool) {
	n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
	old := n1.Data()
	last := blackoutWithImage(w, func() { n1.OwnData = old })
	bootHosts(w, "n1", "v3")
	awaitProblem(v3, api.CodeDataOutdatedWait)
	w.NextServes(last)
	v3.MustOrder(api.Order{Verb: api.VerbAcknowledge}) // it must not cover what is found later
	n2.Boot()
	time.Sleep(30 * time.Second)
	_, reported = v3.ProblemWith(api.CodeWritesLost)
	n2.Set(func() { pinned = n2.Pinned })
	return reported, pinned
}

func TestLossUntilAcknowledged(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3+ m4+", func(t *testing.T, w *testcluster.World) {
		if reported, pinned := loseToAbsentStandby(w); !reported || !pinned {
			t.Fatalf("reported: %v, pinned: %v", reported, pinned)
		}
		w.CutAllPower()
		w.Start()
		w.Ready("n1", 1)
		for _, h := range w.Hosts {
			awaitProblem(h, api.CodeWritesLost)
		}
		w.Host("m4").MustOrder(api.Order{Verb: api.VerbAcknowledge})
		n2 := w.Host("n2")
		n2.Crash()
		if n2.Pinned {
			t.Error("the data is still pinned")
		}
		n2.Boot()
		time.Sleep(30 * time.Second)
		if p, found := n2.ProblemWith(api.CodeWritesLost); found {
			t.Errorf("after the acknowledgement: %+v", p)
		}
	})
}

// TestLossOutlastsItsHost: the others report lost writes while the only host that knows of them is off.
func TestLossOutlastsItsHost(t *testing.T) {
	for name, end := range map[string]func(w *testcluster.World){
		"until they are acknowledged": func(w *testcluster.World) {
			bootHosts(w, "n2")
			w.Ready("n1", 1)
			w.Host("v3").MustOrder(api.Order{Verb: api.VerbAcknowledge})
			time.Sleep(30 * time.Second)
			w.Host("n2").Crash()
		},
		"or it is removed": func(w *testcluster.World) {
			w.Host("v3").MustOrder(api.Order{Verb: api.VerbRemove, To: "n2", Force: true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3+ m4+", func(t *testing.T, w *testcluster.World) {
				loseToAbsentStandby(w)
				bootHosts(w, "m4")
				time.Sleep(30 * time.Second)
				w.CutAllPower()
				others := []string{"n1", "v3", "m4"}
				bootHosts(w, others...)
				w.Until(2*time.Minute, "n1 serves", func() bool { return w.Master() == "n1" })
				for _, name := range others {
					if p := awaitProblem(w.Host(name), api.CodeWritesLost); !strings.Contains(p.Do, "bring n2 back") {
						t.Errorf("%s reports %+v", name, p)
					}
				}
				end(w)
				time.Sleep(time.Minute)
				for _, name := range others {
					if p, found := w.Host(name).ProblemWith(api.CodeWritesLost); found {
						t.Errorf("%s still reports %+v", name, p)
					}
				}
			})
		})
	}
}
