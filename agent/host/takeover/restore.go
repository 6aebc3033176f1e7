package takeover

import (
	"context"
	"sync"
)

// Backup is a datastore with an identity that a person wants served in the place of the newest.
type Backup interface {
	// BecomeCopy puts it in the place of this host's copy, which nothing has open. It returns a description.
	BecomeCopy(ctx context.Context, term uint64) (string, error)
}

// plannedRestore is kept in memory only. A restore that a crash has cut off must not happen weeks later.
type plannedRestore struct {
	mu     sync.Mutex
	term   uint64
	backup Backup
}

// PlanRestore has the promotion for term serve a backup, if this host gets that term. nil calls that off.
//
// The backup becomes the copy, and from then on the promotion is that of any standby. So wherever it is cut off, this
// host serves either all that it had or all of the backup, and what it had is kept aside.
func (t *Takeover) PlanRestore(term uint64, b Backup) {
	t.restore.mu.Lock()
	defer t.restore.mu.Unlock()
	t.restore.term, t.restore.backup = term, b
}

// Restores reports whether a restore is planned for term.
func (t *Takeover) Restores(term uint64) bool { return t.plannedFor(term) != nil }

func (t *Takeover) plannedFor(term uint64) Backup {
	t.restore.mu.Lock()
	defer t.restore.mu.Unlock()
	if t.restore.term != term {
		return nil
	}
	return t.restore.backup
}

// beginRestore makes the backup the copy, if one is planned for term.
func (t *Takeover) beginRestore(ctx context.Context, term uint64) (begun []StepRecord, err error) {
	b := t.plannedFor(term)
	if b == nil {
		return nil, nil
	}
	t.PlanRestore(0, nil)
	rec, err := t.runStep(ctx, step{name: "restore", limit: t.StartTimeout, do: func(ctx context.Context) (string, error) { return b.BecomeCopy(ctx, term) }})
	t.Log.Warn("takeover step", "term", term, "step", rec.Name, "did", rec.Did, "err", rec.Err)
	return []StepRecord{rec}, err
}
