package integration

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// bootOldImageAlone cuts all power 30 s after the last of 300 writes, and boots the voter and the master, from an image
// that lacks the last 299.
func bootOldImageAlone(w *testcluster.World) (n1 *testcluster.Host) {
	n1, _ = foundStoring(w)
	n1.Request()
	answersAll(n1, time.Second)
	putBack := n1.Image()
	n1.RequestFor(15 * time.Second)
	time.Sleep(30 * time.Second)
	w.CutAllPower()
	putBack()
	bootHosts(w, "n1", "v3")
	return n1
}

// noFalseAlarm fails the test if the status reports lost writes once n2 follows the master.
func noFalseAlarm(w *testcluster.World) {
	w.T.Helper()
	time.Sleep(time.Minute)
	if p, found := w.Host("v3").ProblemWith(api.CodeWritesLost); found {
		w.T.Errorf("false alarm: %+v", p)
	}
}

// TestOldImageWaits: the voter knows that the master's image is old, although the standby is off. Each wait has an end.
func TestOldImageWaits(t *testing.T) {
	for name, end := range map[string]func(*testcluster.World, *testcluster.Host){
		"the standby boots": func(w *testcluster.World, n1 *testcluster.Host) {
			bootHosts(w, "n2")
			w.Until(time.Minute, "n2 serves", func() bool { return w.Master() == "n2" })
			if lost := w.Host("n2").LostFrom(n1); len(lost) > 0 {
				w.T.Errorf("lost: %v", lost)
			}
			noFalseAlarm(w)
		},
		"it has lost its replica": func(w *testcluster.World, _ *testcluster.Host) {
			w.Host("n2").CopyData = testcluster.DataState{}
			bootHosts(w, "n2")
			w.Until(time.Minute, "n1 serves", func() bool { return w.Master() == "n1" })
		},
		"the owner gives it up": func(w *testcluster.World, _ *testcluster.Host) {
			followsAdvice(w.Host("v3"), api.CodeDataOutdated, "n1")
			bootHosts(w, "n2")
			awaitProblem(w.Host("v3"), api.CodeWritesLost)
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
				n1 := bootOldImageAlone(w)
				staysWithoutMaster(w)
				if p := awaitProblem(w.Host("v3"), api.CodeDataOutdated); !strings.Contains(p.Do, "switch n2 on") {
					t.Errorf("the status has %+v", p)
				}
				end(w, n1)
			})
		})
	}
}

// TestSoundMasterBesideDeadStandby: what the voter knows does not hold back a master that has it.
func TestSoundMasterBesideDeadStandby(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, _ := foundStoring(w)
		n1.RequestFor(lease.TellInterval + time.Second)
		loseUnflushed(w, func() {})
		bootHosts(w, "n1", "v3")
		w.Until(90*time.Second, "n1 serves", func() bool { return w.Master() == "n1" })
	})
}

// blackoutBehindStandby cuts all power when the standby's disk has a row that the master's lacks, and that no client needs:
// a Lease, or a write that was under way.
func blackoutBehindStandby(w *testcluster.World, write func(*testcluster.Host), unfit bool) (n1, n2 *testcluster.Host) {
	n1, n2 = foundStoring(w)
	n1.RequestFor(time.Second)
	if unfit {
		cfg, candidate := *n2.Config, *n2.Config.Candidate
		cfg.Candidate, candidate.Never = &candidate, true
		n2.Config = &cfg
		n2.Agent.Cluster.Live.Store(&cfg)
	}
	time.Sleep(10 * time.Second)
	done := busyCard(n1)
	defer done()
	write(n1)
	w.Until(time.Second, "n2 has the row", func() bool { return n2.CopyRevision() == n1.Data().Last() })
	loseUnflushed(w, done)
	if n1.Data().Last() >= n2.CopyRevision() || len(n1.LostFrom(n1)) > 1 {
		w.T.Fatalf("n1 has %d, n2 has %d, and %v are lost", n1.Data().Last(), n2.CopyRevision(), n1.LostFrom(n1))
	}
	return n1, n2
}

// needlessWaits are the ways in which a host that is ahead does not take over.
var needlessWaits = map[string]func(w *testcluster.World, write func(*testcluster.Host)){
	"it is unfit": func(w *testcluster.World, write func(*testcluster.Host)) {
		blackoutBehindStandby(w, write, true)
		w.Start()
	},
	"it dies": func(w *testcluster.World, write func(*testcluster.Host)) {
		n1, n2 := blackoutBehindStandby(w, write, false)
		n2.Set(func() { n2.StartErr = testcluster.ErrOff })
		w.Start()
		w.Until(time.Minute, "n1 has compared its data", func() bool { return w.Master() == "n1" || n1.State().Released || n1.Term() > 1 })
		n2.Crash()
	},
}

// TestWaitsOnlyForAcknowledgedWrites: a master that has every acknowledged write serves, and reports no loss.
func TestWaitsOnlyForAcknowledgedWrites(t *testing.T) {
	for row, write := range map[string]func(*testcluster.Host){"a Lease": (*testcluster.Host).RenewLease, "a write under way": (*testcluster.Host).Request} {
		for name, play := range needlessWaits {
			t.Run("the standby has "+row+", and "+name, func(t *testing.T) {
				testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
					play(w, write)
					w.Until(2*time.Minute, "n1 serves", func() bool { return w.Master() == "n1" })
					noFalseAlarm(w)
				})
			})
		}
	}
}

// TestWriteUnderWayIsNoLoss: the standby takes over after a blackout, without a write that only the master's disk has.
func TestWriteUnderWayIsNoLoss(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := foundStoring(w)
		n1.RequestFor(time.Second)
		answersAll(n1, time.Second)
		w.Cut(n1, n2, true)
		n1.Request()
		time.Sleep(100 * time.Millisecond)
		loseUnflushed(w, func() {})
		w.Cut(n1, n2, false)
		bootHosts(w, "n2", "v3")
		w.Until(2*time.Minute, "n2 serves", func() bool { return w.Master() == "n2" })
		if testcluster.HasRow(n2.Data().Rows, n1.Data().Last()) || len(n2.LostFrom(n1)) > 0 {
			t.Fatalf("n1 has %v, n2 has %v, and %v were acknowledged", n1.Data().Rows, n2.Data().Rows, n1.Acknowledged())
		}
		bootHosts(w, "n1")
		noFalseAlarm(w)
	})
}
