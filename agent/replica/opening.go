package replica

import (
	"context"
	"errors"
	"fmt"
)

// openCopy opens the replica, checks it unless that was done before, and recovers from the journal the rows that the
// previous agent had confirmed but not committed. If the replica is damaged, openCopy sets it aside and opens an empty
// one.
func (f *Follower) openCopy(ctx context.Context) error {
	replica, err := f.cfg.Copies.Open(ctx, f.CopyPath())
	if err == nil && !f.copyChecked {
		// After a power cut the indexes may not match the rows. One check per start finds that.
		if err = replica.Check(ctx); err != nil {
			err = errors.Join(err, replica.Close(ctx))
		}
	}
	if err == nil && f.replayUpTo > 0 {
		if err = f.journal.replay(ctx, replica, f.replayUpTo); err != nil {
			err = errors.Join(fmt.Errorf("store the writes that the previous agent confirmed: %w", err), replica.Close(ctx))
		}
	}
	if err != nil && f.cfg.Copies.IsUnusable(err) {
		f.cfg.Log.Error("the replica is damaged; setting it aside and copying again", "err", err)
		if _, asideErr := f.cfg.Copies.Aside(ctx, f.CopyPath(), f.cfg.Term()); asideErr != nil {
			return errors.Join(err, asideErr)
		}
		replica, err = f.cfg.Copies.Open(ctx, f.CopyPath())
	}
	if err != nil {
		return err
	}
	f.replayUpTo = 0
	f.copy = replica
	notes := replica.Notes()
	f.progress = notes.ProgressAt(replica.Revision())
	f.inconsistent = false
	f.survivorsUpTo = 0
	f.copyChecked = true
	f.publishPosition(func(t *tracker) {
		t.pos.Committed = replica.Revision()
		t.pos.Term = max(t.pos.Term, notes.Term)
	})
	return nil
}

// finishReplay recovers the rows that the previous agent had confirmed but only journaled, if Run was stopped before
// that happened. A promotion may stop the follower at any time, and needs those rows. Opening the replica is enough,
// because openCopy replays the journal.
func (f *Follower) finishReplay(ctx context.Context) error {
	if f.replayUpTo == 0 || len(f.journal.segmentPaths()) == 0 {
		return nil
	}
	if err := f.openCopy(context.WithoutCancel(ctx)); err != nil {
		return err
	}
	return f.closeCopy(ctx)
}

// closeCopy commits the open transaction if it can, rolls back the rest, and closes the replica. The Position has
// already counted rows that could not be written, so closeCopy takes them out of it until another stream delivers them
// again.
func (f *Follower) closeCopy(ctx context.Context) error {
	f.imageRead.abort(errors.New("the standby stopped following the master while its replica was read"))
	ctx = context.WithoutCancel(ctx)
	err := f.commit(ctx)
	if writeErr := f.copy.WriteErr(); writeErr != nil {
		f.writeErr = fmt.Errorf("rows from the master could not be written to the copy: %w", writeErr)
		f.tracker.update(func(t *tracker) {
			t.pos.Unwritten = f.writeErr.Error()
			t.pos.FreshAt = t.committedFreshAt
		})
	}
	if rollbackErr := f.copy.Rollback(ctx); rollbackErr == nil {
		f.inconsistent = false
		f.publishPosition(func(t *tracker) { t.pos.Committed = f.copy.Revision() })
	}
	f.journal.reset()
	return errors.Join(err, f.copy.Close(ctx))
}

// copyAgain sets the replica aside because its history is not the master's, and opens an empty one for the next stream.
// The old replica is kept because it may hold the only trace of writes that a failover lost. The returned error is
// never nil, so that it ends the stream.
func (f *Follower) copyAgain(ctx context.Context, why error) error {
	f.cfg.Log.Warn("the replica does not match the master's history; setting it aside and copying again", "revision", f.copy.Revision(), "why", why)
	// Withdraw the confirmations sent to the master, because the confirmed rows go away with this replica.
	f.tracker.update((*tracker).startNewRun)
	err := errors.Join(f.copy.Rollback(ctx), f.copy.Close(ctx))
	if err != nil {
		return err
	}
	if _, err := f.cfg.Copies.Aside(ctx, f.CopyPath(), f.cfg.Term()); err != nil {
		return err
	}
	if err := f.openCopy(ctx); err != nil {
		return err
	}
	return fmt.Errorf("%w: %w", errCopyAgain, why)
}
