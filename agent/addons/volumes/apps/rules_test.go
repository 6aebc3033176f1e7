package apps

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

// content is the data of an application: how many writes it has, and the newest release that has opened it.
type content struct{ writes, release int }

// world is a model of three hosts and of what the steps do to them.
type world struct {
	*rand.Rand
	r        plan.Record
	data     map[string]content
	copies   map[string]content
	ticket   map[string]string // of the last activation
	cut, off map[string]bool   // a host that is only cut off goes on writing
	pods     map[string]bool
	applied  int
	written  int // all writes that may not be lost
	log      []string
	mutant   string
}

func (w *world) hosts() plan.HostStates {
	b := plan.HostStates{Alive: map[string]bool{}, Off: map[string]bool{}}
	for _, n := range []string{"a", "b", "c"} {
		b.Alive[n], b.Off[n] = !w.cut[n] && !w.off[n], w.off[n] || w.cut[n] && w.mutant == "silence counts as proof"
	}
	return b
}

var errStep = errors.New("it failed")

// step does what the master would. It fails if it needs a host that is away.
func (w *world) step(name string) error {
	r, alive := &w.r, w.hosts().Alive
	work, on, to := r.Work, r.Primary.Host, r.Work.Target.Host
	switch name {
	case StepApply:
		if w.applied = r.Release.Number; appliesNext(work) {
			w.applied = work.NextRelease.Number
		}
	case plan.Stop:
		for n := range w.pods {
			if !alive[n] && !w.hosts().Off[n] {
				return errStep
			}
			if !w.cut[n] {
				delete(w.pods, n)
			}
		}
	case plan.Start:
		if _, has := w.data[on]; has && (r.ShouldRun() || appliesNext(work)) && !w.off[on] {
			w.pods[on] = true
		}
	case plan.CopyData:
		if !alive[on] || !alive[to] {
			return errStep
		}
		w.retire(to)
		if w.copies[to] = w.data[on]; to != on {
			r.Copy = &plan.Copy{Place: work.Target}
		}
	case plan.Back:
		if !alive[on] || !alive[to] {
			return errStep
		}
		w.data[on] = w.copies[to]
	case plan.Activate:
		if !alive[to] {
			return errStep
		}
		w.retire(to)
		if _, has := w.data[to]; !has || w.ticket[to] != work.Ticket {
			w.data[to], w.ticket[to] = w.copies[to], work.Ticket
		}
		r.Copy = &plan.Copy{Place: work.Target}
	case plan.Switch:
		if work.Verb != api.VerbAppMove {
			w.written = w.data[to].writes // the loss that a person has accepted
		}
	}
	return nil
}

func (w *world) retire(host string) {
	for _, s := range w.r.Stale {
		if s.Place.Host == host && host != w.r.Primary.Host {
			if s.EqualCopy != nil {
				w.copies[host] = w.data[host]
			}
			delete(w.data, host)
		}
	}
	w.r.ClearStale(host)
}

// write lets the pods run, and checks the promises.
func (w *world) write() error {
	if len(w.pods) > 1 {
		return errors.New("TWO WRITERS")
	}
	for n := range w.pods {
		c := w.data[n]
		switch {
		case c.release > w.applied:
			return errors.New("the old release runs on data of the new one")
		case c.writes < w.written:
			return errors.New("a write is lost")
		}
		if w.applied == w.r.Release.Number { // a new release gets no writes before it is ready
			c.writes++
			w.written = c.writes
		}
		c.release = w.applied
		w.data[n] = c
	}
	return nil
}

func (w *world) order(n int) {
	r, alive := &w.r, w.hosts().Alive
	verb := []api.Verb{api.VerbAppUpdate, api.VerbAppMove, api.VerbAppCopy, api.VerbAppStop, api.VerbAppStart}[w.IntN(5)]
	to := plan.Place{Host: string(rune('a' + w.IntN(3)))}
	// A way back that has failed is mended by a person, and is not modelled.
	if !alive[r.Primary.Host] || !alive[to.Host] || to == r.Primary && verb != api.VerbAppUpdate || verb == api.VerbAppUpdate && r.Stopped || r.PendingRelease != nil {
		return
	}
	var next *plan.Release
	switch verb {
	case api.VerbAppUpdate:
		next = &plan.Release{Number: r.Release.Number + 1}
	case api.VerbAppStop, api.VerbAppStart:
		to = plan.Place{}
	}
	r.Begin(Rules{}, verb, to, next, fmt.Sprint(n))
	if w.log = append(w.log, string(verb)+" "+to.Host); verb == api.VerbAppMove && w.mutant == "a move copies only while it runs" {
		r.Work.Steps = slices.Delete(r.Work.Steps, 3, 4)
	}
}

func run(seed uint64, mutant string) (err error) {
	a := plan.Place{Host: "a"}
	w := &world{Rand: rand.New(rand.NewPCG(seed, 1)), r: plan.Record{Primary: a, CopyInterval: time.Hour, Release: plan.Release{Number: 1}}, applied: 1, mutant: mutant,
		data: map[string]content{"a": {}}, copies: map[string]content{}, ticket: map[string]string{}, cut: map[string]bool{}, off: map[string]bool{}, pods: map[string]bool{"a": true}}
	for n := 0; n < 300 && err == nil; n++ {
		switch r, host, dice := &w.r, string(rune('a'+w.IntN(3))), w.IntN(40); {
		case dice == 0:
			w.off[host], w.cut[host] = true, false
			delete(w.pods, host)
			w.log = append(w.log, host+" off")
		case dice == 1 && !w.off[host]:
			w.cut[host] = true
			w.log = append(w.log, host+" cut")
		case dice < 8:
			w.off[host], w.cut[host] = false, false
		case r.HandleHostsOff(Rules{}, w.hosts(), fmt.Sprint(n)):
			w.log = append(w.log, "react")
		case r.Work == nil:
			w.order(n)
		default:
			step := r.Work.Step()
			if step == plan.Back && mutant == "an update goes back without its data" {
				r.Advance(Rules{}, time.Time{})
			} else if w.step(step) != nil || w.IntN(12) == 0 && step != plan.Switch && step != plan.Commit {
				r.Fail(Rules{}, step)
				step += " fails"
			} else if w.IntN(8) > 0 { // else the master is lost, and the next one repeats the step
				r.Advance(Rules{}, time.Time{})
			}
			w.log = append(w.log, step)
		}
		if err = w.write(); !w.r.Valid() {
			err = errors.New("the record is not sound")
		}
	}
	if err != nil {
		return fmt.Errorf("seed %d: %w, after %s", seed, err, strings.Join(w.log[max(0, len(w.log)-25):], ", "))
	}
	return nil
}

// TestPromises goes through random orders, failures and losses. No two hosts write, no write is lost unless a host is
// said to be off, and no release gets the data of a later one.
func TestPromises(t *testing.T) {
	for mutant, want := range map[string]string{"": "", "silence counts as proof": "TWO WRITERS", "a move copies only while it runs": "a write is lost",
		"an update goes back without its data": "the old release runs"} {
		var err error
		for seed := uint64(0); seed < 3000 && (err == nil || !strings.Contains(err.Error(), want)); seed++ {
			err = run(seed, mutant)
		}
		if mutant == "" && err != nil || mutant != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: %v", mutant, err)
		}
	}
}

func TestFailedInstallLeavesNothing(t *testing.T) {
	r := plan.Record{Primary: plan.Place{Host: "a"}}
	r.Begin(Rules{}, api.VerbAppInstall, plan.Place{}, &plan.Release{Number: 1}, "t")
	if r.Fail(Rules{}, "no image"); !slices.Equal(r.Work.Steps, []string{StepRemove, plan.Purge, plan.Forget}) {
		t.Errorf("%v", r.Work)
	}
	r = plan.Record{Primary: plan.Place{Host: "a"}, Removed: true, Release: plan.Release{Number: 1}}
	r.Begin(Rules{}, api.VerbAppInstall, plan.Place{}, &plan.Release{Number: 2}, "t")
	if r.Fail(Rules{}, "no image"); !slices.Equal(r.Work.Steps, []string{StepRemove}) || !r.Removed {
		t.Errorf("data that was kept would go: %v", r.Work)
	}
}
