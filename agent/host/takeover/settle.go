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
	Planned  bool     // Previous released its term, so Previous is alive
	Fenced   bool     // a fence device confirmed that Previous is off
	Reason   string   // why the term changed
}

// Cluster tidies up what the old master left in Kubernetes. Both methods return a description
// of what they did, "" if there was nothing to do, and may be called again.
type Cluster interface {
	// ClearLeases frees the leases of controllers that are certainly gone. Their successors on
	// this host would otherwise wait for them for 15 s and more.
	ClearLeases(ctx context.Context, s Succession) (string, error)
	// MarkLost marks the Node object of the old master, and removes such a mark from this host's Node.
	// Afterwards no earlier master is shown as a server.
	MarkLost(ctx context.Context, s Succession) (string, error)
}

// Limits for the steps of Settle. Nothing waits for them, because the API serves already.
const (
	settleLimit = 10 * time.Second // for one attempt
	settleTries = 3
	settlePause = time.Second
)

// Settle carries out the steps that follow a promotion, when the API serves:
//
//	leases    free the controllers' leases that their dead holders left behind
//	announce  announce the virtual IP once more: a switch may have missed it
//	node      mark the old master's Node object
//
// None of them can stop a promotion: a step that fails is tried again, then logged and skipped.
// Each is recorded in the journal, and so done once in a term, even if the agent restarts meanwhile.
func (t *Takeover) Settle(ctx context.Context, succession Succession) []StepRecord {
	journal := t.Journal
	term := succession.Term
	if journal.Term != term {
		return nil // this host has begun another term meanwhile
	}
	var records []StepRecord
	journalChanged := false
	for _, s := range t.settleSteps(succession) {
		if journal.hasCompleted(s.name) {
			continue
		}
		rec := t.runSettleStep(ctx, s)
		records = append(records, rec)
		took := rec.Took.Round(time.Millisecond)
		if rec.Err == "" {
			journal.Steps = append(journal.Steps, rec)
			journalChanged = true
			t.Log.Info("takeover step", "term", term, "step", rec.Name, "took", took, "did", rec.Did)
		} else {
			t.Log.Warn("takeover step failed; the master serves without it", "term", term, "step", rec.Name, "took", took, "err", rec.Err)
		}
		if ctx.Err() != nil {
			break // this host is being demoted
		}
	}
	if journalChanged {
		if err := t.saveJournal(ctx); err != nil {
			t.Log.Warn("cannot note the steps after the promotion; the next start repeats them", "term", term, "err", err)
		}
	}
	return records
}

// settleSteps returns the steps of [Takeover.Settle] that apply to this host.
func (t *Takeover) settleSteps(s Succession) (steps []step) {
	add := func(name string, do stepFunc) {
		steps = append(steps, step{name: name, limit: settleLimit, do: do})
	}
	if t.Cluster != nil {
		add("leases", func(ctx context.Context) (string, error) { return t.Cluster.ClearLeases(ctx, s) })
	}
	if t.Address != nil {
		add("announce", withoutDescription(t.Address.Announce))
	}
	if t.Cluster != nil {
		add("node", func(ctx context.Context) (string, error) { return t.Cluster.MarkLost(ctx, s) })
	}
	return steps
}

// runSettleStep carries out a step, settleTries times at most.
func (t *Takeover) runSettleStep(ctx context.Context, st step) StepRecord {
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
