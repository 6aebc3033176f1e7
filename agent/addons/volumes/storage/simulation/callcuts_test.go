package simulation

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
)

// A host without power refuses nothing. These are the times for which the real callers wait for one.
const (
	gossipDelay      = 7 * time.Second
	questionPatience = 3 * time.Second
	stepPatience     = 90 * time.Second
)

// downLimit is how long one power cut may keep a service down, if another host can run it. It covers the service's
// own stop, the lease of its volume, and the calls that were under way.
const downLimit = 75 * time.Second

// callCut cuts the power inside one call between the master and a host or the API.
type callCut struct {
	callsLeft int  // until that call; 0 = none is counted
	ofCaller  bool // the master loses its power, and not the other end
	victim    *machine
	call      string
	powerOff  func(*machine)
	done      chan struct{}
}

func (c *callCut) isDone() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

// beginCall counts a call, and reports whether the power is cut in it.
func (w *world) beginCall(host, call string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := w.cut
	if c == nil || c.callsLeft == 0 || (host == w.Self() && !c.ofCaller) { // The master is cut as the caller.
		return false
	}
	if c.callsLeft--; c.callsLeft > 0 {
		return false
	}
	c.victim, c.call = w.machine(host), call+" on "+host
	if c.ofCaller {
		c.victim = w.master
	}
	return true
}

// inCall holds the chosen call until the power is cut, which only the goroutine of the test may do.
func (w *world) inCall(ctx context.Context, host, call string) {
	if w.beginCall(host, call) {
		wait.On(ctx, w.cut.done)
	}
}

func (w *world) cutIfDue() {
	if c := w.cut; c != nil && c.victim != nil && !c.isDone() {
		w.tell("in %s:", c.call)
		c.victim.noticedAt = time.Now().Add(gossipDelay)
		w.isCut = true
		c.powerOff(c.victim)
		close(c.done)
	}
}

// answers reports whether a host is up. In a world with a [callCut] it waits for that, as a real caller does.
func (w *world) answers(ctx context.Context, h *machine, patience time.Duration) bool {
	for end := time.Now().Add(patience); h.state != up && w.cut != nil && time.Now().Before(end) && wait.For(ctx, 501*time.Millisecond); {
	}
	return h.state == up
}

// cutScenario is something that happens to a workload on n2, which fails over to n3.
type cutScenario struct {
	begin func(o *operator, arm func()) // it returns at the cut at the latest
	// waitsFor lists the hosts without which the service may stay down: no other takes pods, or one is expected back.
	waitsFor []string
}

var cutScenarios = map[string]cutScenario{
	"copy": {func(o *operator, arm func()) {
		o.write()
		o.types("app copy notes")
		arm()
	}, nil},
	"move": {func(o *operator, arm func()) {
		o.write()
		o.types("app move notes --to n3")
		arm()
	}, nil},
	"drain": {func(o *operator, arm func()) {
		arm()
		o.drain(o.machine("n2"))
	}, []string{"n3"}},
	"maintenance": {func(o *operator, arm func()) {
		arm()
		o.maintain(o.machine("n2"))
	}, []string{"n3"}},
	"shutdown": {func(o *operator, arm func()) {
		arm()
		o.shutDown(o.machine("n2"))
	}, []string{"n1", "n2", "n3"}},
}

func (o *operator) isServing() bool {
	return o.Pod != nil && !o.Pod.Deleting && slices.ContainsFunc(o.containers, func(c *container) bool { return c.UID == o.Pod.UID && !o.silenced(c) })
}

// comesBack checks that the service runs and its work ends, and that it is down for less than downLimit meanwhile.
func (o *operator) comesBack(after string) {
	var down time.Duration
	for begin := time.Now(); o.violation == ""; o.pass(time.Second) {
		if !o.isServing() {
			down += time.Second
		} else if o.record().Work == nil && time.Since(begin) > 2*gossipDelay {
			return
		}
		if down > downLimit || time.Since(begin) > 2*downLimit {
			o.violate("DOWN for %v after %s: %+v, %+v", down, after, o.service.Problems(), o.record().Work)
		}
	}
}

// cutInCall plays a scenario with a power cut in its n-th call, and reports whether it had so many.
func (o *operator) cutInCall(c callCuts, n int) bool {
	s := cutScenarios[c.scenario]
	o.endTerm()
	o.beginTerm(o.machine(c.master))
	o.pass(5 * time.Second)
	o.copied = o.written
	cut := &callCut{ofCaller: c.ofCaller, done: make(chan struct{}), powerOff: func(h *machine) { o.set(h, poweredOff) }}
	o.cut = cut
	s.begin(o, func() { cut.callsLeft = n })
	for quiet := 0; quiet < 3 && !o.isCut; quiet++ {
		if o.pass(time.Second); o.record().Work != nil && !o.record().Work.IsParked() {
			quiet = 0
		}
	}
	if !o.isCut {
		return false
	}
	o.isCut = false
	switch {
	case slices.Contains(s.waitsFor, cut.victim.name):
		o.pass(30 * time.Second)
	case cut.victim.name == "n3" && o.record().Primary.Host == "n3":
		// Its pod may have started before the lease that covers it, so only a person can tell that it does not write.
		if o.pass(time.Minute); !o.isServing() {
			o.reports(api.CodeAppWaitsLost, "relevo lost n3")
			o.types("lost n3")
		}
		o.comesBack("`relevo lost`")
	default:
		o.comesBack("the cut")
	}

	for _, h := range o.machines {
		if h.state == up && h.deadKubelet { // Its shutdown ends.
			o.set(h, poweredOff)
		}
		if h.state != up {
			o.boot(h)
		}
	}
	o.uncordon(o.machine("n2"))
	o.comesBack("the return of all hosts")
	// Only the loss of the host with the data may cost writes, as in any failover. They are then set aside.
	failedOver := slices.ContainsFunc(o.record().Moves, func(m api.Move) bool { return m.Verb == api.VerbLost && m.From == cut.victim.name })
	if len(o.replaced) > 0 && !failedOver {
		o.violate("LOST WRITES: %q", o.replaced)
	}
	if o.violation == "" && o.record().Home == (plan.Place{}) { // No reason from the time of the cut may hold the next move up.
		o.drain(o.machine(o.record().Primary.Host))
		o.comesBack("a later drain")
	}
	return true
}

// callCuts is one scenario, with a cut in each of its calls in turn.
type callCuts struct {
	scenario, master string
	seed             uint64 // see simulateFailover
	ofCaller         bool
}

func allCallCuts() (all []callCuts) {
	for scenario := range cutScenarios {
		for _, master := range []string{"n1", "n2", "n3"} {
			for seed := range uint64(2) {
				all = append(all, callCuts{scenario, master, seed, false}, callCuts{scenario, master, seed, true})
			}
		}
	}
	return all
}

// TestPowerCutInEachCall bounds the time for which a service is down. SLOW=1 plays all combinations.
func TestPowerCutInEachCall(t *testing.T) {
	chosen := []callCuts{{"copy", "n2", 1, true}, {"move", "n1", 1, false}, {"move", "n2", 0, true}, {"drain", "n1", 1, false}, {"shutdown", "n1", 1, false}}
	if os.Getenv("SLOW") != "" {
		chosen = allCallCuts()
	}
	for _, c := range chosen {
		t.Run(fmt.Sprintf("%s,master=%s,seed=%d,caller=%t", c.scenario, c.master, c.seed, c.ofCaller), func(t *testing.T) {
			t.Parallel()
			n := 0
			for cut := true; cut; {
				n++
				if violation := simulateFailover(t, c.seed, func(o *operator) { cut = o.cutInCall(c, n) }); violation != "" {
					t.Errorf("call %d: %s", n, violation)
				}
			}
			if n < 5 {
				t.Errorf("it was cut in only %d calls", n-1)
			}
		})
	}
}

// The agent of the primary dies in a move, and its kubelet goes on. No failover follows, so the pod has to start there.
func TestAgentDiesInMove(t *testing.T) {
	violation := simulateFailover(t, 1, func(o *operator) {
		n2 := o.machine("n2")
		o.types("app move notes --to n3")
		for o.Pod.Node == "n2" {
			o.pass(time.Second)
		}
		o.set(n2, left)
		for range 30 {
			n2.kubeletHeard = time.Now()
			o.pass(time.Second)
		}
		if o.Pod.Node != "n2" {
			o.violate("its pod is on %q: %+v", o.Pod.Node, o.record().Work)
		}
	})
	if violation != "" {
		t.Error(violation)
	}
}
