package takeover

import (
	"context"
	"sync"

	"relevo.dev/relevo/agent/cluster/quorum"
)

// Backup is a datastore with an identity that the user wants served instead of the newest one.
type Backup interface {
	// BecomeCopy replaces this host's replica, which nothing has open, with the backup. It describes what it did.
	BecomeCopy(ctx context.Context, term uint64) (string, error)
}

// plannedRestore is kept in memory only. A restore that a crash has cut off must not happen weeks later.
type plannedRestore struct {
	mu     sync.Mutex
	term   uint64
	backup Backup
}

// PlanRestore makes the promotion for term serve a backup, if this host gets that term. A nil backup cancels the plan.
//
// The backup becomes the replica, and from then on the promotion is that of any standby. So wherever it is cut off, this
// host serves either all that it had or all of the backup, and what it had is kept aside.
func (t *Takeover) PlanRestore(term uint64, b Backup) {
	t.restore.mu.Lock()
	defer t.restore.mu.Unlock()
	t.restore.term = term
	t.restore.backup = b
}

// RestorePlanned reports whether a restore is planned for term.
func (t *Takeover) RestorePlanned(term uint64) bool { return t.plannedBackup(term) != nil }

// plannedBackup returns the backup that is to be restored in term, or nil.
func (t *Takeover) plannedBackup(term uint64) Backup {
	t.restore.mu.Lock()
	defer t.restore.mu.Unlock()
	if t.restore.term != term {
		return nil
	}
	return t.restore.backup
}

// beginRestore replaces the replica with the backup that is planned for term. Without one it returns no records.
func (t *Takeover) beginRestore(ctx context.Context, term uint64) ([]StepRecord, error) {
	backup := t.plannedBackup(term)
	if backup == nil {
		return nil, nil
	}
	t.PlanRestore(0, nil) // a plan is used only once
	rec, err := t.runStep(ctx, step{
		name:  quorum.RestoreStep,
		limit: t.StartTimeout,
		do:    func(ctx context.Context) (string, error) { return backup.BecomeCopy(ctx, term) },
	})
	t.Log.Warn("takeover step", "term", term, "step", rec.Name, "did", rec.Did, "err", rec.Err)
	return []StepRecord{rec}, err
}
