package sim

import (
	"fmt"
	"slices"
	"sort"
	"strings"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// register is (term, holder) as one value that all hosts read and write.
type register struct {
	term     uint64
	holder   string
	released bool
	read     uint64 // the newest term in which a holder has read, unless it was released
}

// model accepts a grant after the term before it, and a release of the present term. Every read
// must see the present term and its holder, not yet released. Pledges let a holder read locally
// after the next grant, but only until a later holder has read.
var model = porcupine.Model{
	Init: func() any { return register{} },
	Step: func(state, input, _ any) (bool, any) {
		s, o := state.(register), input.(Op)
		here := s.term == o.Term && s.holder == o.Holder && !s.released
		switch o.Kind {
		case OpGrant:
			if s.term+1 == o.Term {
				return true, register{term: o.Term, holder: o.Holder, read: s.read}
			}
			return o.Done == Never, s // no host learnt that it was done
		case OpRelease:
			if here {
				s.released, s.read = true, 0
				return true, s
			}
			// Two arbiters, one after the other, may commit the same release.
			return o.Done == Never || s.term == o.Term && s.holder == o.Holder, s
		}
		if here {
			s.read = o.Term
		}
		return here || o.Kind != OpRenewed && o.Term == s.read && o.Term < s.term, s
	},
}

// linearizable checks one history. It checks views apart from the operations: they may be late,
// but they must show what was written, and must not go back.
func linearizable(r Result) error {
	check := func(ops []Op) porcupine.CheckResult {
		var h []porcupine.Operation
		for i, o := range ops {
			h = append(h, porcupine.Operation{ClientId: i, Input: o, Call: o.Call, Return: o.Done})
		}
		return porcupine.CheckOperationsTimeout(model, h, 20*time.Second)
	}
	ops := slices.Clone(r.Ops)
	slices.SortStableFunc(ops, func(a, b Op) int { return int(a.Call - b.Call) })
	if res := check(ops); res != porcupine.Ok {
		// The shortest beginning that is wrong ends with the operation that shows it.
		k := 1 + sort.Search(len(ops)-1, func(i int) bool { return check(ops[:i+1]) != porcupine.Ok })
		var b strings.Builder
		for _, o := range ops[max(0, k-12):k] {
			fmt.Fprintf(&b, "\n  %v", o)
		}
		return fmt.Errorf("%v after %d of %d operations; the last ones:%s", res, k, len(ops), b.String())
	}
	type reader struct{ node, life int }
	newest := map[reader]uint64{}
	grants := map[uint64][]Op{} // Several arbiters may propose one term, and none of them may learn the outcome.
	holders := map[uint64]string{}
	for _, o := range ops {
		if o.Kind == OpGrant {
			grants[o.Term] = append(grants[o.Term], o)
			if o.Done != Never {
				holders[o.Term] = o.Holder
			}
		}
	}
	for _, v := range r.Views {
		by := reader{v.Node, v.Life}
		if v.Term < newest[by] {
			return fmt.Errorf("n%d showed term %d after term %d", v.Node+1, v.Term, newest[by])
		}
		newest[by] = v.Term
		if !slices.ContainsFunc(grants[v.Term], func(g Op) bool { return g.Holder == v.Holder && g.Call <= v.At }) {
			return fmt.Errorf("n%d showed term %d of %s, which no host wrote: %v", v.Node+1, v.Term, v.Holder, grants[v.Term])
		}
		if holder, known := holders[v.Term]; known && holder != v.Holder {
			return fmt.Errorf("n%d showed term %d of %s, which %s holds", v.Node+1, v.Term, v.Holder, holder)
		}
		holders[v.Term] = v.Holder
	}
	return nil
}

// histories checks that (term, holder) is one register for all clients, whether they
// read through the arbiter or locally under a lease.
var histories = family{
	name: "histories",
	config: func(seed uint64) Config {
		cfg := config(seed)
		cfg.Clients = true
		return cfg
	},
	promise: func(_ Config, r Result) error { return linearizable(r) },
}

func TestLinearizable(t *testing.T) {
	ops := 0
	n := *schedules / 10
	histories.play(t, n, func(_ Config, r Result) { ops += len(r.Ops) + len(r.Views) })
	t.Logf("%d histories, %d operations", n, ops)
	if ops < 100*n {
		t.Error("too few operations: nothing was tested")
	}
}

// TestClientsOnlyLook checks that observing clients do not change a schedule.
func TestClientsOnlyLook(t *testing.T) {
	for seed := uint64(1); seed <= 50; seed++ {
		cfg := config(seed)
		a := Run(cfg)
		cfg.Clients = true
		b := Run(cfg)
		if a.Steps != b.Steps || a.Failovers != b.Failovers {
			t.Fatalf("seed %d: %d decisions unobserved, %d observed", seed, a.Steps, b.Steps)
		}
	}
}

// TestNegativeControlsSpoiltHistory spoils a correct history in one place, which must be found.
func TestNegativeControlsSpoiltHistory(t *testing.T) {
	var good Result
	for seed := uint64(1); good.Failovers < 2; seed++ {
		cfg := config(seed)
		cfg.Clients = true
		good = Run(cfg)
	}
	if err := linearizable(good); err != nil {
		t.Fatal(err)
	}
	last := func(k OpKind, ops []Op) *Op {
		for i := len(ops) - 1; i >= 0; i-- {
			if ops[i].Kind == k {
				return &ops[i]
			}
		}
		t.Fatalf("no %v in the history", k)
		return nil
	}
	for name, spoil := range map[string]func(r *Result){
		"a renewal of the term before":       func(r *Result) { last(OpRenewed, r.Ops).Term-- },
		"a renewal by another host":          func(r *Result) { last(OpRenewed, r.Ops).Holder = "n9" },
		"a lease held in the next term":      func(r *Result) { last(OpHeld, r.Ops).Term++ },
		"a live control plane of another":    func(r *Result) { last(OpServed, r.Ops).Holder = "n9" },
		"a term granted twice":               func(r *Result) { o := *last(OpGrant, r.Ops); o.Holder = "n9"; r.Ops = append(r.Ops, o) },
		"a term left out":                    func(r *Result) { last(OpGrant, r.Ops).Term++ },
		"a read after the end of its lease":  func(r *Result) { r.Ops[slices.Index(r.Ops, *last(OpHeld, r.Ops))] = lateRead(r.Ops) },
		"a host that shows an older term":    func(r *Result) { v := r.Views[len(r.Views)-1]; v.Term--; r.Views = append(r.Views, v) },
		"a host that shows the wrong holder": func(r *Result) { r.Views[len(r.Views)-1].Holder = "n9" },
	} {
		bad := good
		bad.Ops, bad.Views = slices.Clone(good.Ops), slices.Clone(good.Views)
		spoil(&bad)
		if err := linearizable(bad); err == nil {
			t.Errorf("%s: not found", name)
		} else if testing.Verbose() {
			t.Logf("%s: %.120v", name, err)
		}
	}
}

// lateRead returns the first local read, moved to the end of the history.
func lateRead(ops []Op) Op {
	i := slices.IndexFunc(ops, func(o Op) bool { return o.Kind == OpHeld })
	o := ops[i]
	end := ops[len(ops)-1].Call
	o.Call, o.Done = end, end
	return o
}
