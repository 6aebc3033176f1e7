package replica

import (
	"context"
	"errors"
	"sync"

	"relevo.dev/relevo/agent/replica/revlog"
)

// maxDelayedBytes is the size of the rows that may wait in memory while the replica's file is being read.
const maxDelayedBytes = 8 << 20

// imageRead tracks the running call of ReadImage, of which there is at most one. Replication has priority: the follower
// cancels the read if necessary, and never waits for it.
type imageRead struct {
	mu     sync.Mutex
	cancel context.CancelCauseFunc // nil = no read is running
}

// abort cancels the running read, if there is one, with the cause why.
func (r *imageRead) abort(why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cancel != nil {
		r.cancel(why)
	}
}

// setCancel registers the cancel function of a read that begins, and reports false if another read is running. Called
// with nil, it notes that the read has ended.
func (r *imageRead) setCancel(cancel context.CancelCauseFunc) (ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	ok = r.cancel == nil || cancel == nil
	if ok {
		r.cancel = cancel
	}
	return ok
}

// active reports whether a call of ReadImage is reading the replica's file.
func (r *imageRead) active() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.cancel != nil
}

// ReadImage commits all rows that have been applied, and calls use with a consistent image of the replica's file. It
// fails if the replica is incomplete or already being read, or if the stream ends meanwhile, as it does before a
// promotion.
func (f *Follower) ReadImage(ctx context.Context, use func(revlog.Image) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// A refusal is not returned from the task, because an error of a task would end the stream.
	var refused error
	err := f.runBetweenFrames(ctx, func(ctx context.Context) error {
		if err := f.commit(ctx); err != nil {
			return err
		}
		switch {
		case !f.copy.Notes().Complete:
			refused = errors.New("the replica is not complete")
		case !f.imageRead.setCancel(cancel):
			refused = errors.New("the replica is being read already")
		}
		return nil
	})
	if err = errors.Join(err, refused); err != nil {
		return err
	}
	defer f.imageRead.setCancel(nil)
	if err = f.cfg.Copies.ReadPages(ctx, f.CopyPath(), use); err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// delaysCommits reports whether commits that are not urgent must wait, because they would change the replica's file
// while ReadImage reads it. They wait only until maxDelayedBytes have accumulated.
func (f *Follower) delaysCommits() bool {
	return f.cfg.Copies.CommitsInPlace() && f.copy.PendingBytes() <= maxDelayedBytes && f.imageRead.active()
}
