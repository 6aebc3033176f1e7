package takeover

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// Succession describes the change to a term, as the voters agreed on it.
type Succession struct {
	Term     uint64
	Previous string   // holder of the term before; "" = nobody, or this host itself
	Holders  []string // every other host that held an earlier term; none of them runs a control plane
	Planned  bool     // Previous released its term, so it is alive
	Fenced   bool     // a fence device confirmed that Previous is off
	Reason   string   // why the term changed
}

// Cluster tidies up what the old master left in Kubernetes. Both methods return a description
// of what they did, "" if there was nothing to do, and may be called again.
type Cluster interface {
	// ClearLeases frees the leases of controllers that are certainly gone. Their successors on
	// this host would otherwise wait for them for 15 s and more.
	ClearLeases(ctx context.Context, s Succession) (string, error)
	// MarkLost marks the Node object of the old master, and removes this host's own mark. No
	// earlier master is shown as a server any more.
	MarkLost(ctx context.Context, s Succession) (string, error)
}

// Nothing waits for Settle, because the API serves already.
const (
	settleLimit = 10 * time.Second // for one attempt
	settleTries = 3
	settlePause = time.Second
)

// Settle carries out the steps that follow a promotion, when the API serves:
//
//	leases    free the controllers' leases that their dead holders left behind     (noted)
//	announce  announce the virtual IP once more: a switch may have missed it         (noted)
//	node      mark the old master's Node object                                    (noted)
//
// None of them can stop a promotion: a step that fails is tried again, then logged and skipped.
// Each is done once in a term, even if the agent restarts meanwhile.
func (t *Takeover) Settle(ctx context.Context, s Succession) []StepRecord {
	var steps []step
	add := func(name string, do func(ctx context.Context) (string, error)) {
		steps = append(steps, step{name: name, limit: settleLimit, do: do})
	}
	if t.Cluster != nil {
		add("leases", func(ctx context.Context) (string, error) { return t.Cluster.ClearLeases(ctx, s) })
	}
	if t.Address != nil {
		add("announce", silent(t.Address.Announce))
	}
	if t.Cluster != nil {
		add("node", func(ctx context.Context) (string, error) { return t.Cluster.MarkLost(ctx, s) })
	}
	j := t.Journal
	if j.Term != s.Term {
		return nil // this host has begun another term meanwhile
	}
	var records []StepRecord
	noted := false
	for _, st := range steps {
		if j.done(st.name) {
			continue
		}
		rec := t.tryStep(ctx, st)
		records = append(records, rec)
		if rec.Err == "" {
			j.Steps = append(j.Steps, rec)
			noted = true
			t.Log.Info("takeover step", "term", s.Term, "step", rec.Name, "took", rec.Took.Round(time.Millisecond), "did", rec.Did)
		} else {
			t.Log.Warn("takeover step failed; the master serves without it", "term", s.Term, "step", rec.Name, "took", rec.Took.Round(time.Millisecond), "err", rec.Err)
		}
		if ctx.Err() != nil {
			break // this host is being demoted
		}
	}
	if noted {
		if err := t.save(ctx); err != nil {
			t.Log.Warn("cannot note the steps after the promotion; the next start repeats them", "term", s.Term, "err", err)
		}
	}
	return records
}

// tryStep carries out a step, settleTries times at most.
func (t *Takeover) tryStep(ctx context.Context, st step) StepRecord {
	begin := time.Now()
	rec, err := t.runStep(ctx, st)
	for n := 1; err != nil && n < settleTries; n++ {
		if !wait.For(ctx, settlePause) {
			return rec
		}
		rec, err = t.runStep(ctx, st)
	}
	rec.Took = time.Since(begin)
	return rec
}
