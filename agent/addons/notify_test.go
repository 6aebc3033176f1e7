package addons_test

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	updateplan "relevo.dev/relevo/agent/addons/maintenance/update/plan"
	"relevo.dev/relevo/agent/addons/notify/alert"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/test/testcluster"
)

const allWell = `\nThere is nothing to do\.\n`

// TestNotifySenderDies: the master, which also sends, loses power. The hooks get the same message, and the
// heartbeat continues.
func TestNotifySenderDies(t *testing.T) {
	notified(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World, o *owner) {
		n1, v3 := w.Host("n1"), w.Host("v3")
		if sender := targetsOf(v3).Sender; sender != "n1" {
			t.Fatalf("%q sends", sender)
		}
		v3.InstallHook()
		n1.MustOrder(api.Order{Verb: api.VerbNotifyAdd, Notify: &api.NotifySpec{URL: "http://" + o.ip + "/ping", Heartbeat: true}})
		n1.Crash()
		n := o.gets(time.Minute, `^critical \[home\] n1 failed, and n2 took over after \d+ s\nDo: check the power and the network of n1;`, "If n2 fails too, Kubernetes stays down")
		pings := len(o.At("/ping"))
		o.getsNothing(4 * time.Minute)
		if got := len(o.At("/ping")) - pings; got != 4 {
			t.Errorf("%d heartbeats in four minutes", got)
		}
		if !v3.HookHeard(func(e hooks.Event) bool { return e.Node == "n1" && reflect.DeepEqual(e.Notification, &n) }) {
			t.Error("the hook did not get the message")
		}
		n1.Boot()
		o.gets(time.Minute, "Resolved: n1 is back", allWell)
		o.getsNothing(3 * time.Minute)
	})
}

// TestNotifyShortFailure: the master is back before its loss is a problem worth a message.
func TestNotifyShortFailure(t *testing.T) {
	notified(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World, o *owner) {
		n1 := w.Host("n1")
		n1.Crash()
		time.Sleep(15 * time.Second)
		n1.Boot()
		o.gets(time.Minute, `^warning \[home\] n1 failed, and n2 took over after \d+ s\n`, allWell)
		o.getsNothing(3 * time.Minute)
		n1.MustOrder(api.Order{Verb: api.VerbSwitchover, To: "n1"})
		o.getsNothing(2 * time.Minute)
	})
}

func TestNotifyHooksAlone(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		v3 := w.Host("v3")
		v3.InstallHook()
		w.Host("n2").Crash()
		w.Until(2*time.Minute, "the hook hears of it", func() bool {
			return v3.HookHeard(func(e hooks.Event) bool {
				return e.Event == hooks.ProblemEvent && e.Status == "began" && e.Reason == "board-lost"
			})
		})
	})
}

// TestNotifyStandbyBreaks also restarts all agents, which repeats nothing.
func TestNotifyStandbyBreaks(t *testing.T) {
	run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		n1.InstallVersion("v1.34.3")
		n2.InstallVersion("v1.34.3")
		n1.Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		o, stop := newOwner(w, "10.0.0.200")
		defer stop()
		o.subscribe(n1)
		o.getsNothing(alert.StartupTime)
		n2.InstallVersion("v1.34.3", controlplane.Obstacle{What: "a unit is missing", Blocks: true})
		w.Until(10*time.Minute, "the status shows it", func() bool {
			time.Sleep(time.Second)
			return strings.Contains(n1.Says(), "a unit is missing")
		})
		o.gets(time.Minute, `^critical \[home\] the standby n2 is not ready; Kubernetes runs, but cannot fail over\n`, "a unit is missing")
		o.getsNothing(time.Minute)
		for _, h := range w.Hosts {
			h.Crash()
		}
		w.Start()
		o.getsNothing(4 * time.Minute)
		n2.InstallVersion("v1.34.3")
		o.gets(3*time.Minute, "Resolved: the standby n2 is not ready", allWell)
	})
}

func TestNotifyAPIDownAfterBoot(t *testing.T) {
	notified(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World, o *owner) {
		for _, h := range w.Hosts {
			h.Crash()
			h.Set(func() { h.ReadyAt = time.Now().Add(time.Hour) })
		}
		w.Start()
		o.gets(alert.StartupTime+time.Minute, `^critical .*(does not come up|no master)`)
		o.getsNothing(5 * time.Minute)
	})
}

func TestNotifyNoQuorum(t *testing.T) {
	notified(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World, o *owner) {
		n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
		n1.Crash()
		n2.Crash()
		o.gets(time.Minute, `^critical \[home\] Kubernetes seems to be down: v3 cannot reach n1 and n2\nDo: switch n1 and n2 on`)
		o.getsNothing(2 * time.Minute)

		second, stop := newOwner(w, "10.0.0.201")
		defer stop()
		if done := second.subscribe(v3); !strings.Contains(done.Text, "on 1 of 3 hosts") {
			t.Error(done.Text)
		}
		v3.MustOrder(api.Order{Verb: api.VerbNotifyRemove, Notify: o.spec()})
		n1.Boot()
		n2.Boot()
		second.gets(90*time.Second, "Resolved: Kubernetes runs again", "Resolved: n1 is back", allWell)
		v3.Crash()
		second.gets(time.Minute, `\] v3 is unreachable; Kubernetes runs, but cannot fail over\n`)
		o.getsNothing(time.Minute)
	})
}

func TestNotifyPartition(t *testing.T) {
	notified(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World, o *owner) {
		n1, v3 := w.Host("n1"), w.Host("v3")
		o.pullCable(n1, true)
		o.gets(time.Minute, "n1 failed")
		o.getsNothing(2 * time.Minute)
		// The cable returns at the worst moment: as n1 connects to the owner, with its message that the others are lost.
		var connected atomic.Bool
		end := n1.DialBy(func(c net.Conn) net.Conn {
			if !connected.Swap(true) {
				w.Isolate(n1, false)
			}
			return c
		})
		o.cutOff(false, n1)
		w.Until(3*time.Minute, "n1 connects to the owner", connected.Load)
		end()
		o.gets(90*time.Second, `\] Resolved: n1 is back\n`, allWell)
		o.getsNothing(3 * time.Minute) // of what n1 believed meanwhile

		w.Isolate(v3, true) // both sides reach the owner
		if a, b := o.gets(time.Minute), o.gets(time.Minute); (a.Sender == "v3") == (b.Sender == "v3") {
			t.Errorf("the senders are %s and %s", a.Sender, b.Sender)
		}
		o.getsNothing(time.Minute)
		w.Isolate(v3, false)
		o.gets(90*time.Second, "Resolved: v3 is back", "Resolved: Kubernetes runs again", allWell)
		o.getsNothing(2 * time.Minute)
	})
}

// TestNotifyFlapping: two cables are loose for seven minutes, one of them the sender's.
func TestNotifyFlapping(t *testing.T) {
	notified(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World, o *owner) {
		for i := range 14 {
			o.pullCable(w.Host("n1"), i%2 == 0)
			time.Sleep(10 * time.Second)
			o.pullCable(w.Host("m4"), i%2 == 0)
			time.Sleep(20 * time.Second)
		}
		time.Sleep(12 * time.Minute)
		count, flapped := len(o.unread()), false
		var last api.Notification
		for range count {
			last = o.gets(0)
			if strings.Contains(last.Message, "to be down") {
				t.Error("the view of a host without a cable was sent")
			}
			flapped = flapped || strings.Contains(last.Message, "Flapping: ")
		}
		if count > 10 || !flapped || last.Open != 0 {
			t.Errorf("%d messages, flapping reported: %v, still open: %d", count, flapped, last.Open)
		}
	})
}

func TestNotifyPlanned(t *testing.T) {
	notified(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World, o *owner) {
		n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
		_ = addonsOf(n2).steps.with(func() { addonsOf(n2).steps.boots = updateplan.Reboot })
		n1.MustOrder(api.Order{Verb: api.VerbReboot, To: "n2"})
		time.Sleep(3 * step.AwaitLimit)
		n2.Crash()
		o.getsNothing(2 * time.Minute)
		_ = addonsOf(n2).steps.with(func() { addonsOf(n2).steps.boots = "" })
		n2.Boot()
		jobEnds(n1, api.JobDone, "")
		n1.MustOrder(api.Order{Verb: api.VerbUpdate})
		jobEnds(n1, api.JobDone, "")

		for _, h := range w.Hosts {
			h.Shutdown()
			o.getsNothing(90 * time.Second)
		}
		for _, h := range w.Hosts {
			h.Crash()
			h.Boot()
			o.getsNothing(40 * time.Second)
		}
		o.getsNothing(2 * time.Minute)

		v3.Shutdown()
		o.getsNothing(9 * time.Minute)
		o.gets(2*time.Minute, `^info \[home\] v3 was shut down and is still off\n`)
		v3.Boot()
		o.gets(time.Minute, "Resolved", allWell)
		v3.Crash()
		o.gets(time.Minute, "v3 is unreachable")
	})
}

// TestNotifyTargetDown: its messages outlive the sender, and take another host's route if they must.
func TestNotifyTargetDown(t *testing.T) {
	notified(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World, o *owner) {
		n1, v3 := w.Host("n1"), w.Host("v3")
		second, stop := newOwner(w, "10.0.0.201")
		defer stop()
		second.subscribe(v3)
		o.cutOff(true, w.Hosts...)
		v3.MustOrder(api.Order{Verb: api.VerbNotifyTest, To: o.ip})
		if got := targetsOf(v3).Targets[0]; !strings.Contains(got.Error, "its last test from v3 failed") {
			t.Errorf("after a failed test: %+v", got)
		}
		v3.FailUnits("door.service")
		second.gets(time.Minute, "door.service")
		second.gets(5*time.Minute, "cannot deliver to the notification target")
		list := targetsOf(v3)
		if got := list.Targets[0]; got.Pending != 1 || got.Error == "" || !strings.Contains(v3.Says(), "cannot deliver") {
			t.Errorf("%+v; %s", list, v3.Says())
		}
		if public := fmt.Sprint(list, v3.Says(), w.Log.Text(), second.At(secretPath)[2].Body, v3.Members()); strings.Contains(public, secretPath) {
			t.Errorf("the secret is in %s", public)
		}
		n1.Crash()
		second.gets(time.Minute, "n1 failed")
		second.getsNothing(time.Minute)
		o.cutOff(false, v3)
		o.gets(4*time.Minute, "door.service")
		o.gets(time.Minute, "n1 failed", "Seen from n2")
		second.gets(time.Minute, "Resolved: n1 cannot deliver")
		o.getsNothing(time.Minute)
	})
}

func TestNotifyWrongClock(t *testing.T) {
	notified(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World, o *owner) {
		n1 := w.Host("n1")
		n1.Ahead.Store(int64(-testcluster.Months))
		if n := o.gets(time.Minute, "the clock of n1 is 242 days behind"); n.Sender != "n1" || time.Since(n.At).Abs() > time.Minute {
			t.Errorf("sent by %s at %v", n.Sender, n.At)
		}
		n1.Ahead.Store(int64(testcluster.Months))
		o.getsNothing(time.Minute)
		n1.Ahead.Store(0)
		o.gets(time.Minute, "Resolved", allWell)
	})
}

// TestNotifyNewHosts: a new member that may vote gets the targets. One that may not, and a guest, do not.
func TestNotifyNewHosts(t *testing.T) {
	notified(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World, o *owner) {
		member, guest, worker := w.NewBoard("v4", "10.0.0.4"), w.NewBoard("m5", "10.0.0.5"), w.NewBoard("m6", "10.0.0.6")
		worker.JoinAndBoot(w.Token("n2", api.TokenSpec{}), "n1")
		member.JoinAndBoot(w.Token("n2", api.TokenSpec{}), "n1")
		guest.JoinAndBoot(w.Token("n2", api.TokenSpec{Guest: true}), "n1")
		o.getsNothing(time.Minute)
		for h, want := range map[*testcluster.Host]bool{member: true, guest: false, worker: false} {
			if _, err := os.Stat(filepath.Join(h.Dir, "notify.json")); (err == nil) != want {
				t.Errorf("the targets on %s: %v", h.Name, err)
			}
		}
		guest.RefusesOrder(api.Order{Verb: api.VerbNotifyTest}, "is a guest")
		if list := targetsOf(worker); len(list.Targets) != 1 || list.Sender != "n1" {
			t.Errorf("the worker lists %+v", list)
		}
		guest.Shutdown()
		o.getsNothing(2 * time.Minute)
		for _, name := range []string{"n1", "n2", "v3"} {
			w.Host(name).Crash()
		}
		o.gets(3*time.Minute, "^critical .*Kubernetes seems to be down", "Seen from v4")
	})
}

func TestNotifySenderDiskFails(t *testing.T) {
	notified(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World, o *owner) {
		n1 := w.Host("n1")
		n1.FailDisk(syscall.EROFS)
		if n := o.gets(time.Minute, "n2 took over", "the disk of n1 has failed"); n.Sender == "n1" {
			t.Error("the host with the failed disk has sent it")
		}
		o.getsNothing(4 * time.Minute)
		n1.FailDisk(nil)
		o.gets(2*time.Minute, "Resolved: the disk of n1", allWell)
	})
}

// TestLossOfFailover: the last writes of a master that was cut off are a loss only if they were answered.
func TestLossOfFailover(t *testing.T) {
	for name, synchronous := range map[string]bool{"synchronous": true, "asynchronous": false} {
		t.Run(name, func(t *testing.T) {
			notified(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World, o *owner) {
				n1 := w.Host("n1")
				n1.SetSynchronous(synchronous)
				time.Sleep(5 * time.Second)
				w.Isolate(n1, true)
				n1.RequestFor(time.Second)
				n2 := w.Follows("n1", 2)
				w.Isolate(n1, false)
				time.Sleep(2 * time.Minute)
				_, reported := n2.ProblemWith(api.CodeWritesLost)
				told := strings.Contains(fmt.Sprint(o.unread()), "diff-lost 2")
				if lost := len(n2.LostFrom(n1)) > 0; lost == synchronous || reported != lost || told != lost {
					t.Errorf("lost: %v, reported: %v, notified: %v", lost, reported, told)
				}
			})
		})
	}
}
