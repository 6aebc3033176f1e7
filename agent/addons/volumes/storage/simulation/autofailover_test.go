package simulation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
)

func (*world) PairState() cluster.PairState { return cluster.PairState{} }
func (*world) VoterNames() []string         { return []string{"n1", "n2", "n3"} }
func (*world) IsCandidate(string) bool      { return true }
func (w *world) VolumeLease() lease.Timings {
	return lease.Timings{TTL: cmp.Or(w.leaseTTL, 6*time.Second)}.Volume()
}
func (w *world) Paused() bool           { return w.paused }
func (*world) PodFailoverEnabled() bool { return true }

func (*world) WhyNoStandby(context.Context) string { return "" }

func (w *world) LastReturn() (last time.Time) {
	for _, h := range w.machines {
		if h.state == up && h.heard.After(last) {
			last = h.heard
		}
	}
	return last
}

func (w *world) CheckLost(host string) error {
	if w.machine(host).unseen {
		return errors.New("no majority of the voters finds the host unreachable")
	}
	if w.machine(host).planned {
		return errors.New("the host announced its absence")
	}
	return nil
}

func (*world) RecordFence(context.Context, string, time.Time) error { return nil }

func (k fakeKube) NodeLease(_ context.Context, node string) (kube.NodeLease, error) {
	return kube.NodeLease{Written: k.machine(node).kubeletHeard}, nil
}

// autoScenario runs a script on an application that fails over by itself from n2 to n3.
func autoScenario(t *testing.T, script func(*operator)) {
	t.Helper()
	scenario(t, func(o *operator) {
		o.must("app copy notes --auto-failover")
		o.pass(2 * time.Minute)
		if all, _ := o.states(); all[0].AutoFailover == nil || !all[0].AutoFailover.Ready || all[0].CopyInterval != 60 {
			o.violate("it is not ready: %+v", all[0].AutoFailover)
		}
		script(o)
	})
}

func (o *operator) problem(code api.Code) api.Problem {
	all := o.service.Problems()
	if i := slices.IndexFunc(all, func(p api.Problem) bool { return p.Code == code }); i >= 0 {
		return all[i]
	}
	o.violate("the status has %+v, and not %s", all, code)
	return api.Problem{}
}

func (o *operator) waits(why string) {
	o.pass(2 * time.Minute)
	if p := o.problem(api.CodeAppWaitsLost); o.record().Primary.Host != "n2" || !strings.Contains(p.Why, why) {
		o.violate("it does not wait with %q: %+v", why, p)
	}
}

func TestAutoFailover(t *testing.T) {
	for _, state := range []hostState{poweredOff, cutOff} {
		autoScenario(t, func(o *operator) {
			o.copied = o.written
			o.write()
			late, history := o.written, len(o.machine("n3").glob("copies/*"))
			o.set(o.machine("n2"), state)
			if o.pass(20 * time.Second); o.record().Work != nil || len(o.service.Problems()) > 0 {
				o.violate("something has happened within the lease: %+v", o.service.Problems())
			}
			o.pass(30 * time.Second)
			if !slices.ContainsFunc(o.containers, func(c *container) bool { return c.Node == "n3" }) || len(o.machine("n3").glob("copies/*")) != history {
				o.violate("it does not run on n3, or copies are gone: %+v", o.record().Work)
			}
			before := o.problem(api.CodeAppMoved)
			o.set(o.machine("n2"), up)
			o.pass(3 * time.Minute)
			o.reports(api.CodeAppMoved, "--copy n2/aside-")
			if now := o.problem(api.CodeAppMoved); now.Values != before.Values || now.Why != before.Why || !slices.ContainsFunc(o.machine("n2").glob("aside-*"), func(dir string) bool { return readLog(dir) == late }) {
				o.violate("the message has become %+v, or the late writes are gone", now)
			}
			o.must("app copy notes --accept-loss")
			o.runs(1, "n3")
		})
	}
}

// The master has the data, and that has not changed for longer than --max-loss.
func TestAutoFailoverOfIdleDataWithNewMaster(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.endTerm()
		o.beginTerm(o.machine("n2"))
		o.pass(2 * time.Minute)
		before, revision := maps.Clone(o.steps), o.counter
		o.pass(15 * time.Minute)
		if before[steps.Look] = o.steps[steps.Look]; !maps.Equal(before, o.steps) || revision != o.counter {
			o.violate("while nothing changed the steps went from %v to %v", before, o.steps)
		}
		o.set(o.machine("n2"), poweredOff)
		o.pass(time.Minute)
		if back := o.record().LastRecovery; back == nil || back.Lost.Sub(back.Copied) > 90*time.Second {
			o.violate("it came back with %+v", back)
		}
	})
}

func TestAutoFailoverWaits(t *testing.T) {
	for why, prepare := range map[string]func(*operator){
		"announced its absence": func(o *operator) { o.machine("n2").planned = true },
		"may not be fenced":     func(o *operator) { o.Pod.UID = strings.Repeat("7", 32) },
		"has run without its agent": func(o *operator) {
			o.machine("n2").kubeletHeard = time.Now().Add(15 * time.Second)
		},
		"--max-loss allows 10 min": func(o *operator) {
			o.machine("n3").grantsInCut = true
			o.set(o.machine("n3"), cutOff) // After a boot its vote would count only later.
			o.write()
			o.pass(12 * time.Minute)
			o.set(o.machine("n3"), up)
			o.set(o.machine("n2"), poweredOff)
			o.pass(time.Minute) // n3 has returned after the last renewal, so n2 first counts as a straggler.
		},
	} {
		autoScenario(t, func(o *operator) {
			prepare(o)
			o.set(o.machine("n2"), poweredOff)
			o.waits(why)
		})
	}
}

func TestAutoFailoverWaitsForStraggler(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.set(o.machine("n2"), cutOff)
		o.set(o.machine("n3"), cutOff)
		o.pass(time.Minute)
		o.set(o.machine("n3"), up)
		if o.pass(110 * time.Second); o.record().Primary.Host != "n2" {
			o.violate("it has moved early")
		}
		if o.pass(time.Minute); o.record().Primary.Host != "n3" {
			o.violate("it has not moved: %+v", o.service.Problems())
		}
	})
}

func TestAutoFailoverWithLongerWait(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.must("app copy notes --failover-wait 15m")
		o.set(o.machine("n2"), poweredOff)
		if o.pass(14 * time.Minute); o.record().Primary.Host != "n2" {
			o.violate("it has moved early")
		}
		if o.pass(2 * time.Minute); o.record().Primary.Host != "n3" {
			o.violate("it has not moved: %+v", o.service.Problems())
		}
	})
}

// A host that returns at any step keeps its data in use, or has it put aside; never do two containers get it.
func TestHostReturnsDuringAutoFailover(t *testing.T) {
	for _, step := range []string{plan.Activate, plan.Switch, plan.Await} {
		autoScenario(t, func(o *operator) {
			running := o.containers[0]
			o.set(o.machine("n2"), cutOff)
			for range 600 {
				if w := o.record().Work; w.IsAutoFailover() && w.Reached(step) {
					break
				}
				o.passBriefly(100 * time.Millisecond)
			}
			o.set(o.machine("n2"), up)
			o.pass(3 * time.Minute)
			if len(o.containers) != 1 || o.record().Work != nil || (step == plan.Activate) != (o.containers[0] == running) {
				o.violate("after a return at the step %s: %+v, %+v", step, o.containers, o.record().Work)
			}
		})
	}
}

func TestFrequentCopiesAreThinned(t *testing.T) {
	autoScenario(t, func(o *operator) {
		before, kept := len(o.machine("n3").glob("copies/*")), o.steps[steps.Keep]
		for range 130 {
			o.write()
			o.pass(time.Minute)
		}
		if added := len(o.machine("n3").glob("copies/*")) - before; added < 28 || added > 33 || o.steps[steps.Keep] < kept+129 {
			o.violate("%d copies have left %d more generations", o.steps[steps.Keep]-kept, added)
		}
		o.must("app copy notes --auto-failover=false --every 1h")
		if _, err := os.Stat(o.machine("n3").path("data.new")); err == nil || o.record().CopyInterval != time.Hour {
			o.violate("the option has left something behind")
		}
	})
}

func TestAutoFailoverIsRefused(t *testing.T) {
	scenario(t, func(o *operator) {
		o.refused("app copy notes --max-loss 5m", "add --auto-failover")
		o.refused("app copy notes --auto-failover --max-loss 1m", "2 min or more")
		o.set(o.machine("n1"), poweredOff)
		o.refused("app copy notes --auto-failover", "n1 has to take part")
		o.set(o.machine("n1"), up)
		o.hostPath = "/srv/notes"
		o.must("app update notes")
		o.refused("app copy notes --auto-failover", "/srv/notes is in no copy")
	})
}

// A reboot by relevo is no reason to advise another host, or none of the protection.
func TestRebootOfSecondHostWarnsOnlyWhenOverdue(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.must("app copy notes --every 5m") // An overdue copy would hide the warning.
		o.pass(10 * time.Second)
		second := o.machine("n3")
		second.tags = map[string]string{cluster.TagAbsence: fmt.Sprint(cluster.HostReboots, o.Now().Add(3*time.Minute).Unix(), "!")}
		o.set(second, poweredOff)
		for range 5 {
			o.pass(30 * time.Second)
			if problems := o.service.Problems(); len(problems) > 0 {
				o.violate("the status has %+v", problems)
			}
		}
		o.pass(time.Minute)
		o.problem(api.CodeAppFailover)
	})
}

func TestDeadVoterLiftsPodFence(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.must("app copy notes --every 5m") // An overdue copy would hide the warning.
		o.pass(10 * time.Second)
		o.set(o.machine("n3"), poweredOff)
		var warning api.Problem
		for range 8 {
			o.pass(30 * time.Second)
			warning = o.problem(api.CodeAppFailover)
		}
		if len(o.machine("n2").fence) > 0 || !strings.Contains(warning.Why, "lifted") {
			o.violate("the fence stays, or the status says %q", warning.Why)
		}
	})
}
