package replica

import (
	"context"
	"errors"
	"sync"

	"relevo.dev/relevo/agent/replica/revlog"
)

// heldBytes of rows may wait in memory while the file of the copy is read.
const heldBytes = 8 << 20

// reading is a call of ReadImage. The follower always comes first: it ends a reading, and never waits for one.
type reading struct {
	mu  sync.Mutex
	end context.CancelCauseFunc // nil = there is none
}

// stop ends a reading, if there is one.
func (r *reading) stop(why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.end != nil {
		r.end(why)
	}
}

// set begins a reading, or with nil notes its end.
func (r *reading) set(end context.CancelCauseFunc) (ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if ok = r.end == nil || end == nil; ok {
		r.end = end
	}
	return ok
}

func (r *reading) active() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.end != nil
}

// ReadImage calls use with the file of the copy as it is at one moment, with all rows that have arrived. It fails
// when the stream ends, as before a promotion.
func (f *Follower) ReadImage(ctx context.Context, use func(revlog.Image) error) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	var refused error
	err := f.onStream(ctx, func(ctx context.Context) error {
		if err := f.commit(ctx); err != nil {
			return err
		}
		switch {
		case !f.copy.Notes().Complete:
			refused = errors.New("the replica is not complete")
		case !f.reading.set(end):
			refused = errors.New("the replica is being read already")
		}
		return nil
	})
	if err = errors.Join(err, refused); err != nil {
		return err
	}
	defer f.reading.set(nil)
	if err = f.cfg.Copies.ReadPages(ctx, f.CopyPath(), use); err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// holdsCommits reports whether a commit that can wait has to, since it would change the file under a reading.
func (f *Follower) holdsCommits() bool {
	return f.cfg.Copies.InPlace() && f.copy.Dirty() <= heldBytes && f.reading.active()
}
