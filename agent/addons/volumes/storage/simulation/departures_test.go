package simulation

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

func (k fakeKube) CheckEviction(ctx context.Context, _, _ string) error {
	return k.request(ctx, func() error {
		if k.holdsPod {
			return &kube.StatusError{Code: http.StatusTooManyRequests, Message: "it would violate the disruption budget"}
		}
		return nil
	})
}

func (h *machine) cordon() {
	h.cordoned = true
	h.cordonedSince = time.Now()
}

// drain does what kubectl and kured do: it cordons a host, evicts the pod, and returns when that is gone.
func (o *operator) drain(h *machine) {
	o.tell("%s is drained", h.name)
	h.cordon()
	o.Pod.Deleting = true
	for o.Pod != nil && o.Pod.Node == h.name && !o.isCut {
		wait.Wake(o.podsChanged)
		o.write() // It writes until its end.
		o.pass(time.Second)
	}
	wait.Wake(o.podsChanged)
}

func (o *operator) uncordon(h *machine) {
	o.tell("%s is uncordoned", h.name)
	h.cordoned = false
	h.inMaintenance = false
	o.control()
}

// evacuate repeats a host's request as its step or its agent does, and returns the last answer.
func (o *operator) evacuate(h *machine, cause plan.Cause) (last api.Evacuation) {
	id := h.tags[cluster.TagProcess]
	for range 90 {
		var err error
		last, err = o.service.Controller().Evacuate(o.t.Context(), h.name, cause, id)
		synctest.Wait()
		if (err == nil && len(last.Pending) == 0) || o.isCut {
			return last
		}
		o.write()
		o.pass(time.Second)
	}
	o.violate("BLOCKED: %s has waited in vain for %+v: %+v", h.name, last, o.record().Work)
	return last
}

// maintain begins the turn of a host in `relevo reboot`.
func (o *operator) maintain(h *machine) api.Evacuation {
	h.cordoned = true
	h.inMaintenance = true
	return o.evacuate(h, plan.ForMaintenance)
}

// shutDown stops a host as systemd does: the kubelet ends at once, and the agent when it has its last copies.
func (o *operator) shutDown(h *machine) {
	o.tell("%s shuts down", h.name)
	h.deadKubelet = true
	h.tags = map[string]string{cluster.TagProcess: fmt.Sprint("boot", h.boots), cluster.TagAbsence: "s0!"}
	if o.master == h {
		o.endTerm()
		o.beginTerm(o.machines[0])
	}
	o.evacuate(h, plan.ForShutdown)
	if !o.isCut {
		h.planned = true
		o.set(h, poweredOff)
	}
}

func (o *operator) boot(h *machine) {
	h.deadKubelet = false
	h.planned = false
	h.tags = map[string]string{cluster.TagProcess: fmt.Sprint("boot", h.boots)}
	o.set(h, up)
}

// hasAllWrites checks that the pod runs on a host. The world checks its data at each start, and notes what was replaced.
func (o *operator) hasAllWrites(host string, after time.Duration) {
	o.pass(after)
	r := o.record()
	if len(o.containers) != 1 || o.containers[0].Node != host || r.Work != nil {
		o.violate("MISPLACED: it does not run on %s: %+v, %+v, %+v", host, o.containers, r.Work, r.Failed)
	}
	if len(o.replaced) > 0 || r.LostWritesHost() != "" {
		o.violate("LOST WRITES: %q", o.replaced)
	}
	o.write()
}

// isProtectedOn checks that the workload has settled on a host after some moves, and would fail over.
func (o *operator) isProtectedOn(host string, moves int) {
	o.hasAllWrites(host, 2*time.Minute)
	all, _ := o.states()
	if r := o.record(); (r.NeedsLease() && !all[0].AutoFailover.Ready) || r.Home.Host != "" || len(r.Moves) != moves || len(o.service.Problems()) > 0 {
		o.violate("it has not settled after %d moves: %+v, %+v, %+v", moves, all[0].AutoFailover, r.Moves, o.service.Problems())
	}
}

func cordonAlone(o *operator) {
	o.machine("n2").cordoned = true
	wait.Wake(o.podsChanged)
	o.hasAllWrites("n2", 3*time.Minute)
}

func maintenanceAgainstBudget(o *operator) {
	o.holdsPod = true
	all, _ := o.service.Controller().Departures(o.t.Context(), "n2")
	o.maintain(o.machine("n2"))
	o.hasAllWrites("n2", time.Minute)
	if len(all) != 1 || !strings.Contains(all[0].Why, "disruption budget") {
		o.violate("the plan has %+v", all)
	}
}

// goneBeforeLastCopy is a host whose shutdown is not delayed, as without logind.
func goneBeforeLastCopy(o *operator) {
	n2 := o.machine("n2")
	o.drain(n2)
	n2.planned = true
	o.set(n2, poweredOff)
	o.pass(3 * time.Minute)
	o.boot(n2)
	o.hasAllWrites("n3", 6*time.Minute)
}

// plannedStops start from a workload on n2 that fails over to n3.
var plannedStops = map[string]func(o *operator){
	"a cordon alone":                     cordonAlone,
	"a budget holds the pod":             maintenanceAgainstBudget,
	"the host goes before the last copy": goneBeforeLastCopy,
	"a drain, and a reboot at once": func(o *operator) {
		n2 := o.machine("n2")
		o.drain(n2)
		o.shutDown(n2)
		o.hasAllWrites("n3", 30*time.Second)
		o.boot(n2)
		o.hasAllWrites("n3", 3*time.Minute)
		o.uncordon(n2)
		o.isProtectedOn("n2", 2)
	},
	"the master is drained, and never returns": func(o *operator) {
		n2 := o.machine("n2")
		o.endTerm()
		o.beginTerm(n2)
		o.pass(10 * time.Second)
		o.drain(n2)
		o.shutDown(n2)
		o.hasAllWrites("n3", 30*time.Second)
		o.pass(10 * time.Minute)
		o.reports(api.CodeAppCopy, "--copy-on HOST") // The owner has named the two hosts, so relevo chooses no third.
	},
	"a drain during a pause": func(o *operator) {
		o.paused = true
		o.drain(o.machine("n2"))
		o.pass(3 * time.Minute)
		if r := o.record(); r.Work != nil || r.Primary.Host != "n2" {
			o.violate("it has moved")
		}
		o.paused = false
		o.hasAllWrites("n3", time.Minute)
	},
	"a drain while the second host is cordoned": func(o *operator) {
		o.machine("n3").cordoned = true
		o.drain(o.machine("n2"))
		o.pass(time.Minute)
		all, _ := o.service.Controller().Overviews(o.t.Context())
		if !strings.Contains(all[0].Situation.Stays, "n3: it is cordoned") {
			o.violate("it stays since %q", all[0].Situation.Stays)
		}
		o.uncordon(o.machine("n3"))
		o.hasAllWrites("n3", 2*time.Minute)
	},
	"the owner moves it on": func(o *operator) {
		o.drain(o.machine("n2"))
		o.hasAllWrites("n3", time.Minute)
		o.must("app move notes --to n1")
		o.uncordon(o.machine("n2"))
		o.isProtectedOn("n1", 2)
	},
	"a plain reboot": func(o *operator) {
		o.shutDown(o.machine("n2"))
		o.pass(5 * time.Minute)
		due := o.Now().Add(5 * time.Minute).Round(time.Minute).UTC()
		if p := o.problem(api.CodeAppWaitsLost); !strings.Contains(p.Why, "once n2 is overdue, at about "+due.Format("15:04 UTC")) {
			o.violate("the status has %+v", p)
		}
		o.boot(o.machine("n2"))
		o.hasAllWrites("n2", 20*time.Second)
		o.isProtectedOn("n2", 0)
	},
	"a plain reboot without an end": func(o *operator) {
		o.shutDown(o.machine("n2"))
		o.pass(9 * time.Minute)
		if o.record().Primary.Host != "n2" {
			o.violate("it has moved early")
		}
		o.hasAllWrites("n3", 90*time.Second)
		o.boot(o.machine("n2"))
		o.isProtectedOn("n3", 1)
	},
	"a plain shutdown, and `relevo lost`": func(o *operator) {
		o.shutDown(o.machine("n2"))
		o.types("lost n2")
		o.pass(time.Minute)
		o.boot(o.machine("n2"))
		o.isProtectedOn("n3", 1)
	},
	"all hosts are shut down over night": func(o *operator) {
		o.shutDown(o.machine("n2"))
		o.endTerm()
		o.pass(time.Hour)
		o.beginTerm(o.machines[0])
		o.pass(time.Minute)
		o.boot(o.machine("n2"))
		o.isProtectedOn("n2", 0)
	},
	"all hosts reboot in turn, through a change of master": func(o *operator) {
		for _, name := range []string{"n4", "n2", "n3", "n1"} {
			h := o.machine(name)
			if moved := o.maintain(h).Moved; (len(moved) == 1) != (name == "n2") {
				o.violate("%q have left %s", moved, name)
			}
			o.failOver()
			o.set(h, poweredOff)
			o.hasAllWrites(o.record().Primary.Host, time.Minute)
			o.boot(h)
			o.uncordon(h)
			o.hasAllWrites("n2", time.Minute)
		}
		o.isProtectedOn("n2", 2)
	},
	"maintenance without automatic failover": func(o *operator) {
		o.must("app copy notes --auto-failover=false --every 1h")
		all, _ := o.service.Controller().Departures(o.t.Context(), "")
		if !slices.Equal(all, []api.Departure{{Name: o.name, From: "n2", To: "n3"}}) {
			o.violate("the plan has %+v", all)
		}
		o.maintain(o.machine("n2"))
		o.hasAllWrites("n3", 0)
		o.uncordon(o.machine("n2")) // The job was stopped.
		o.hasAllWrites("n2", time.Minute)
		o.drain(o.machine("n2"))
		if o.pass(3 * time.Minute); o.record().Primary.Host != "n2" {
			o.violate("a drain has moved it")
		}
	},
	"the move before maintenance fails": func(o *operator) {
		o.write()
		o.breakAt = 1
		if failed := o.maintain(o.machine("n2")).Failed; len(failed) != 1 {
			o.violate("the failures are %q", failed)
		}
		o.hasAllWrites("n2", 3*time.Minute)
	},
	"the way back is barred": func(o *operator) {
		o.maintain(o.machine("n2"))
		o.holdsPod = true
		o.uncordon(o.machine("n2"))
		o.hasAllWrites("n3", 3*time.Minute)
		if r := o.record(); r.Home.Host != "" || len(r.Warnings) != 1 {
			o.violate("it has not given up: %q", r.Warnings)
		}
	},
}

func TestPlannedStops(t *testing.T) {
	for name, script := range plannedStops {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(2) {
				if violation := simulateFailover(t, seed, script); violation != "" {
					t.Errorf("seed %d: %s", seed, violation)
				}
			}
		})
	}
}

// withoutFailover runs a script on a workload as `workloads protect` leaves it by default.
func withoutFailover(t *testing.T, script func(*operator)) {
	t.Parallel()
	violation := simulateFailover(t, 0, func(o *operator) {
		o.must("app copy notes --auto-failover=false --every 1m")
		script(o)
	})
	if violation != "" {
		t.Error(violation)
	}
}

func TestPlannedStopsWithoutFailover(t *testing.T) {
	for _, name := range []string{"a cordon alone", "a drain, and a reboot at once", "a drain during a pause", "a plain reboot", "a plain reboot without an end"} {
		t.Run(name, func(t *testing.T) { withoutFailover(t, plannedStops[name]) })
	}
}

func TestLostHostIsAwaited(t *testing.T) {
	withoutFailover(t, func(o *operator) {
		o.write()
		o.set(o.machine("n2"), poweredOff)
		o.pass(30 * time.Second)
		o.reports(api.CodeAppWaitsLost, "relevo lost n2")
		o.pass(time.Hour)
		o.boot(o.machine("n2"))
		o.isProtectedOn("n2", 0)
		o.warns("app copy notes --every 15m", "`kubectl drain` no longer moves it")
	})
}

// cutDuringStop cuts the power of some hosts before the n-th write or root step of a drain or shutdown and its
// aftermath. It reports whether there were so many.
func (o *operator) cutDuringStop(drains bool, victims []string, n int) bool {
	n2 := o.machine("n2")
	o.copied = o.written
	o.cutAt = n
	pass := func(limit time.Duration) {
		for end := time.Now().Add(limit); !o.isCut && time.Now().Before(end); {
			o.pass(time.Second)
		}
	}
	if drains {
		o.drain(n2)
	}
	if !o.isCut {
		o.shutDown(n2)
	}
	pass(20 * time.Second)
	if !o.isCut {
		o.boot(n2)
		o.uncordon(n2)
	}
	pass(40 * time.Second)
	o.tell("the power is cut")
	wasCut := o.isCut
	o.endTerm()
	o.cutAt = 0
	o.isCut = false
	o.beginTerm(o.master)
	for _, name := range victims {
		o.set(o.machine(name), poweredOff)
	}
	o.pass(3 * time.Minute)
	// Only the loss of the host with the data may cost writes, as in any failover. They are then set aside.
	mayLose := slices.ContainsFunc(o.record().Moves, func(m api.Move) bool { return m.Verb == api.VerbLost && slices.Contains(victims, m.From) })
	for _, h := range o.machines {
		if h.state != up || h.deadKubelet {
			o.set(h, poweredOff)
			o.boot(h)
		}
	}
	o.uncordon(n2)
	o.servesOn(o.settledPrimary())
	if len(o.replaced) > 0 && !mayLose {
		o.violate("LOST WRITES: %q", o.replaced)
	}
	return wasCut
}

func (o *operator) settledPrimary() string {
	o.pass(3 * time.Minute)
	return o.record().Primary.Host
}

func TestPowerCutInEachStepOfAPlannedStop(t *testing.T) {
	for _, drains := range []bool{true, false} {
		for _, victims := range [][]string{{"n2"}, {"n3"}, {"n1"}} {
			t.Run(fmt.Sprint("drain ", drains, ", cut of ", victims), func(t *testing.T) {
				t.Parallel()
				n := 0
				for cut := true; cut; {
					n++
					violation := simulateFailover(t, 1, func(o *operator) { cut = o.cutDuringStop(drains, victims, n) })
					if violation != "" {
						t.Fatalf("before effect %d: %s", n, violation)
					}
				}
				if n < 10 {
					t.Errorf("it was cut in only %d places", n)
				}
			})
		}
	}
}

func TestMoveEndsWithoutWarning(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.types("app move notes")
		for o.record().Work != nil {
			o.pass(time.Second)
		}
		if all, _ := o.states(); !all[0].AutoFailover.Ready {
			o.violate("it ends with %q", all[0].AutoFailover.Why)
		}
	})
}
