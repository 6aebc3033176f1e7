package replica

import (
	"context"
	"errors"
	"fmt"
)

// openCopy opens the copy. A damaged one is set aside first, and an empty one begun.
func (f *Follower) openCopy(ctx context.Context) error {
	c, err := f.cfg.Copies.Open(ctx, f.CopyPath())
	if err == nil && !f.copyChecked {
		// After a power cut the indexes may not match the rows. One check per start finds that.
		if err = c.Check(ctx); err != nil {
			err = errors.Join(err, c.Close(ctx))
		}
	}
	if err == nil && f.toReplay > 0 {
		if err = f.journal.replay(ctx, c, f.toReplay); err != nil {
			err = errors.Join(fmt.Errorf("store the writes that the previous agent confirmed: %w", err), c.Close(ctx))
		}
	}
	if err != nil && f.cfg.Copies.Unusable(err) {
		f.cfg.Log.Error("the replica is damaged; setting it aside and copying again", "err", err)
		if _, aerr := f.cfg.Copies.Aside(ctx, f.CopyPath(), f.cfg.Term()); aerr != nil {
			return errors.Join(err, aerr)
		}
		c, err = f.cfg.Copies.Open(ctx, f.CopyPath())
	}
	if err != nil {
		return err
	}
	f.toReplay = 0
	f.copy, f.torn, f.survivorsUpTo, f.copyChecked = c, false, 0, true
	f.publish(func(t *tracker) { t.pos.Committed = c.Revision(); t.pos.Term = max(t.pos.Term, c.Notes().Term) })
	return nil
}

// finishReplay gives a promotion what the previous agent has confirmed, however early it stops the follower.
func (f *Follower) finishReplay(ctx context.Context) error {
	if f.toReplay == 0 || len(f.journal.files()) == 0 {
		return nil
	}
	if err := f.openCopy(context.WithoutCancel(ctx)); err != nil {
		return err
	}
	return f.closeCopy(ctx)
}

// closeCopy commits what it can and closes the copy. Rows that could not be written were
// counted in the Position before. It takes them back until another stream has brought them
// again.
func (f *Follower) closeCopy(ctx context.Context) error {
	f.reading.stop(errors.New("the standby stopped following the master while its replica was read"))
	ctx = context.WithoutCancel(ctx)
	err := f.commit(ctx)
	if why := f.copy.WriteErr(); why != nil {
		f.writeErr = fmt.Errorf("rows from the master could not be written to the copy: %w", why)
		f.tracker.update(func(t *tracker) { t.pos.Unwritten, t.pos.FreshAt = f.writeErr.Error(), t.committedAt })
	}
	if rerr := f.copy.Rollback(ctx); rerr == nil {
		f.torn = false
		f.publish(func(t *tracker) { t.pos.Committed = f.copy.Revision() })
	}
	f.journal.reset()
	return errors.Join(err, f.copy.Close(ctx))
}

// copyAgain sets the copy aside, because its history is not the master's, and begins an empty
// one for the next stream. The old copy may hold the only trace of writes that a failover lost.
// The error is never nil: it ends the stream.
func (f *Follower) copyAgain(ctx context.Context, why error) error {
	f.cfg.Log.Warn("the replica does not match the master's history; setting it aside and copying again", "revision", f.copy.Revision(), "why", why)
	f.tracker.update((*tracker).newRun)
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
