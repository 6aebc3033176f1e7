package addons_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	updateplan "relevo.dev/relevo/agent/addons/maintenance/update/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/status/activity"
	"relevo.dev/relevo/test/testcluster"
)

// TestWindow: all boards have the window, and one update begins in it, not before.
func TestWindow(t *testing.T) {
	run(t, "v1 v2 v3", func(t *testing.T, w *testcluster.World) {
		w.LengthenLease()
		opens := time.Now().Add(12 * time.Minute).Truncate(time.Minute)
		for _, h := range w.Hosts {
			h.Config.Updates.Window = config.Window{Days: [7]bool{true, true, true, true, true, true, true}, Length: 20 * time.Minute,
				Begin: time.Duration(opens.Hour()*60+opens.Minute()) * time.Minute}
		}
		w.Start()
		w.Enrolled(3)
		v1 := w.Host("v1")
		w.Until(15*time.Minute, "the update begins", func() bool { time.Sleep(5 * time.Second); return addonsOf(v1).steps.count(updateplan.Fetch) > 0 })
		if time.Now().Before(opens) {
			t.Error("it has begun before its window")
		}
		time.Sleep(17 * time.Minute) // those that were second try again after 15
		led := 0
		for _, h := range w.Hosts {
			if jobOf(h).State == api.JobDone {
				led++
			}
			if n := addonsOf(h).steps.count(updateplan.Check); n != 1 {
				t.Errorf("%s has had %d turns", h.Name, n)
			}
		}
		if led != 1 {
			t.Errorf("%d boards have led one", led)
		}
	})
}

// TestRenewal: the master has a certificate renewed that nobody has, although a board is off. The next master does
// not do it again, although it has not helped.
func TestRenewal(t *testing.T) {
	run(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		w.LengthenLease()
		n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
		opens := time.Now().Add(11 * time.Minute).Truncate(time.Minute)
		for i, h := range []*testcluster.Host{n1, n2} {
			h.Config.Candidate.ControlPlane.Kind = config.KindK3s
			h.Config.Updates.Renewal.Begin = time.Duration(opens.Hour()*60+opens.Minute()+2*i) * time.Minute
		}
		addonsOf(n2).steps.ends, addonsOf(v3).steps.ends = opens.AddDate(0, 0, 46), opens.AddDate(0, 0, 44)
		n1.Adopt(100)
		w.Start()
		w.Ready("n1", 1)
		w.Host("m4").Crash()
		w.Until(12*time.Minute, "the renewal has ended", func() bool { time.Sleep(5 * time.Second); return addonsOf(v3).steps.count(updateplan.Check) > 0 })
		if time.Now().Before(opens) {
			t.Error("it has begun before its time")
		}
		w.Until(time.Minute, "its job is done", func() bool { return jobOf(n1).State == api.JobDone })
		if _, err := n1.Ask().Do(t.Context(), api.Order{Verb: api.VerbSwitchover}); err != nil {
			t.Fatal(err)
		}
		w.Follows("n1", 2)
		time.Sleep(3 * time.Minute)
		if got := fmt.Sprint(addonsOf(n1).steps.count(updateplan.Renew), addonsOf(n2).steps.count(updateplan.Renew), addonsOf(v3).steps.count(updateplan.Renew)); got != "0 0 1" {
			t.Errorf("n1, n2 and v3 have renewed %s times", got)
		}
	})
}

// TestPlannedRestart: nobody is told to mend a board that reboots on purpose, until it is overdue.
func TestPlannedRestart(t *testing.T) {
	run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.LengthenLease()
		w.Found()
		w.Ready("n1", 1)
		n1, n2 := w.Host("n1"), w.Host("n2")
		_ = addonsOf(n2).steps.with(func() { addonsOf(n2).steps.boots = updateplan.Reboot })
		if _, err := n1.Ask().Do(t.Context(), api.Order{Verb: api.VerbReboot, To: "n2"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * step.AwaitLimit)
		n2.Crash()
		time.Sleep(2 * time.Minute)
		s, err := w.Host("v3").Ask().Status(t.Context())
		if p := s.Problems; err != nil || len(p) != 2 || p[0].Code != api.CodeWritesUnprotected || p[1].Code != api.CodeBoardRestarts || !strings.Contains(p[1].Why, "a failover would not work") {
			t.Errorf("while it restarts: %+v, %v", s.Problems, err)
		}
		if w := s.Writes; w == nil || w.Why != "n2 restarts on purpose" || strings.Contains(w.Do, "switch") {
			t.Errorf("the writes while it restarts: %+v", w)
		}
		told, err := testcluster.Component[*activity.Recorder](n1).Events(t.Context())
		if err != nil || len(told.Events) == 0 || !told.Events[0].Planned {
			t.Errorf("the story: %+v, %v", told, err)
		}
		time.Sleep(9 * time.Minute)
		if text := n1.Says(); !strings.Contains(text, "the member n2 is lost") {
			t.Errorf("when it is overdue: %s", text)
		}
	})
}

// TestFailedReboot: a host that fails after its reboot was refused is lost, not restarting.
func TestFailedReboot(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.Ready("n1", 1)
		n1, n2 := w.Host("n1"), w.Host("n2")
		_ = addonsOf(n2).steps.with(func() { addonsOf(n2).steps.boots = updateplan.Reboot })
		if _, err := n1.Ask().Do(t.Context(), api.Order{Verb: api.VerbReboot, To: "n2"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * step.AwaitLimit)
		_ = addonsOf(n2).steps.with(func() { addonsOf(n2).steps.fails = updateplan.Reboot })
		jobEnds(n1, api.JobFailed, "n2, step update-reboot")
		time.Sleep(10 * time.Second)
		n2.Crash()
		time.Sleep(2 * time.Minute)
		if text := n1.Says(); !strings.Contains(text, "the member n2 is lost") {
			t.Error(text)
		}
	})
}
