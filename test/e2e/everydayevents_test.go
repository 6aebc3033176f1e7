//go:build e2e && bench

package e2e

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// onArbiter is the role of relevo's arbiter. Without relevo it is n3.
const onArbiter = "arbiter"

// everydayEvents returns the kinds of event. Those with a power cut happen once, the others repeatedly.
func everydayEvents() []everydayEvent {
	const s, backlog = time.Second, 3 * time.Second // a card is busy when its queue has filled
	at := func(f slowFault, role string, after time.Duration) plannedFault { return plannedFault{f, role, after} }
	event := func(name string, length time.Duration, faults ...plannedFault) everydayEvent {
		return everydayEvent{name, faultPair{faults, length}}
	}
	known := func(name string) slowFault {
		return slowFaults[slices.IndexFunc(slowFaults, func(f slowFault) bool { return f.name == name })]
	}
	stall, leak, restart, cut := known("stalled card"), known("memory leak"), known("agent restart"), known("power cut")
	pull := slowFault{cause: func(ctx context.Context, v victim) error { return v.WriteBulk(ctx, 250) }}
	cable := slowFault{hits: hitsNetwork, cause: func(ctx context.Context, v victim) error { return v.unplug(ctx, v.Host) }}
	theSwitch := slowFault{hits: hitsNetwork, cause: func(ctx context.Context, v victim) error { return v.unplug(ctx, v.lab.Hosts()...) }}
	return []everydayEvent{
		event("image pull on the master", s, at(pull, onMaster, 0)),
		event("image pull on the standby", s, at(pull, onStandby, 0)),
		event("the master's card stalls for 10 s", 10*s, at(stall, onMaster, 0)),
		event("arbiter unplugged for 15 s, the master's card is busy", backlog+15*s, at(pull, onMaster, 0), at(cable, onArbiter, backlog)),
		event("arbiter unplugged for 15 s, the master's card stalls", 15*s, at(stall, onMaster, 0), at(cable, onArbiter, 0)),
		event("memory leak on the master", 40*s, at(leak, onMaster, 0)),
		event("memory leak on the arbiter", 40*s, at(leak, onArbiter, 0)),
		event("agent restart, the master's card is busy", backlog+s, at(pull, onMaster, 0), at(restart, onMaster, backlog)),
		event("the master's cable is out for 4 s", 4*s, at(cable, onMaster, 0)),
		event("the switch is off for 20 s", 20*s, at(theSwitch, onMaster, 0)),
		event("power cut of the master", s, at(cut, onMaster, 0)),
		event("power cut of the master, the standby's card is busy", backlog+s, at(pull, onStandby, 0), at(cut, onMaster, backlog)),
	}
}

type everydayEvent struct {
	name string
	faultPair
}

func (e everydayEvent) cutsPower() bool { return e.hits(hitsPower, onMaster) }

// unplug pulls cables for as long as the fault lasts.
func (v victim) unplug(ctx context.Context, all ...*hosts.Host) (err error) {
	for _, h := range all {
		err = errors.Join(err, h.LinkDown(ctx))
	}
	<-v.lasts.Done()
	for _, h := range all {
		err = errors.Join(err, h.LinkUp(ctx))
	}
	return err
}

// everydayPlan is what the environment asks of the benchmark.
type everydayPlan struct {
	seed     uint64
	repeats  int
	rivals   string
	kinds    []everydayEvent
	sequence []everydayEvent
	trial    bool // it differs from the defaults
}

func planEveryday(t *testing.T) (p everydayPlan) {
	setting := func(name, otherwise string) string {
		p.trial = p.trial || os.Getenv(name) != ""
		return cmp.Or(os.Getenv(name), otherwise)
	}
	var err error
	p.seed, err = strconv.ParseUint(setting("SEED", "1"), 10, 64)
	ok(t, err)
	p.repeats, err = strconv.Atoi(setting("REPEATS", "3"))
	ok(t, err)
	p.rivals = setting("RIVALS", "relevo,etcd,single")
	wanted, err := regexp.Compile("(?i)" + setting("EVENTS", "."))
	ok(t, err)
	var names []string
	for _, e := range everydayEvents() {
		names = append(names, e.name)
		if !wanted.MatchString(e.name) {
			continue
		}
		times := max(p.repeats, 1)
		if e.cutsPower() {
			times = 1
		}
		p.kinds, p.sequence = append(p.kinds, e), append(p.sequence, slices.Repeat([]everydayEvent{e}, times)...)
	}
	if len(p.kinds) == 0 {
		t.Fatalf("EVENTS matches none of %q", names)
	}
	rand.New(rand.NewPCG(p.seed, 0)).Shuffle(len(p.sequence), func(i, j int) { p.sequence[i], p.sequence[j] = p.sequence[j], p.sequence[i] })
	return p
}
