package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/replica/revlog"
)

// streamTask is a function that Run's goroutine calls between two frames.
type streamTask struct {
	do   func(ctx context.Context) error
	done chan error // capacity 1
}

// onStream calls do in Run's goroutine while that follows the master. An error of do ends the
// stream. Without a stream, onStream waits for one until ctx ends.
func (f *Follower) onStream(ctx context.Context, do func(ctx context.Context) error) error {
	task := streamTask{do, make(chan error, 1)}
	select {
	case f.tasks <- task:
	case <-ctx.Done():
		why := f.Position().Err
		if why == "" {
			why = "it is busy"
		}
		return fmt.Errorf("the replica does not follow the master: %s: %w", why, ctx.Err())
	}
	return <-task.done // Run's goroutine has taken the task and always answers
}

// applyFrames handles one stream until it ends: its frames, the commits, the tasks of onStream,
// and silence. ended tells why. After err the frames that are left cannot be applied.
func (f *Follower) applyFrames(ctx context.Context, in *inbox, failed <-chan error) (ended, err error) {
	commit := time.NewTicker(f.cfg.SyncEvery)
	defer commit.Stop()
	silence := time.NewTimer(f.cfg.stallAfter)
	defer silence.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err(), nil
		case why := <-failed:
			return why, nil
		case <-silence.C:
			return fmt.Errorf("the stream stalled: nothing came for %s", f.cfg.stallAfter), nil
		case <-commit.C:
			if f.holdsCommits() || (f.cfg.Stores() && f.cfg.Clock() < f.storedAt+storeEvery) {
				continue
			}
			f.busy.Store(true)
			err := f.commit(ctx)
			f.busy.Store(false)
			if err != nil {
				return nil, err
			}
			silence.Reset(f.cfg.stallAfter) // an SD card may take seconds, which is not the master's silence
		case c := <-f.compactionDue(in):
			if err := f.compact(ctx, c); err != nil {
				return nil, err
			}
			silence.Reset(f.cfg.stallAfter)
		case task := <-f.tasks:
			err := task.do(ctx)
			if errors.Is(err, errCopyAgainAsked) {
				task.done <- nil
				return nil, err
			}
			if task.done <- err; err != nil {
				return nil, err
			}
		case fr := <-in.frames:
			f.busy.Store(true)
			err := f.applyFrame(f.whileStopping(ctx), fr)
			if err == nil && f.mustStore(in) {
				err = f.commit(ctx)
			}
			f.busy.Store(false)
			in.room.Release(fr.weight())
			if err != nil {
				return nil, err
			}
			if fr.kind == kindRows || fr.kind == kindSurvivors || fr.kind == kindMark {
				f.applied.Add(1)
			}
			silence.Reset(f.cfg.stallAfter)
		}
	}
}

// mustStore reports whether a lasting write waits for a commit. All that has arrived meanwhile shares it.
func (f *Follower) mustStore(in *inbox) bool {
	return len(in.frames) == 0 && f.cfg.Stores() && f.tracker.lacksOnDisk() && !f.holdsCommits()
}

func (f *Follower) applyFrame(ctx context.Context, fr *frame) error {
	switch fr.kind {
	case kindHeader:
		return f.applyHeader(ctx, fr)
	case kindRows:
		// The master had compacted beyond the copy when it read these rows. What they
		// superseded, or the last rows of their keys, may be gone already.
		if fr.compact > f.copy.Revision() && !f.torn {
			if f.copy.Dirty() > 0 {
				// The rows before are a state that the master had. They must not be lost with
				// these if the stream breaks.
				if err := f.commit(ctx); err != nil {
					return err
				}
			}
			f.torn = true
		}
		if err := f.copy.Apply(ctx, fr.rows); err != nil {
			return err
		}
		if f.torn && f.copy.Notes().Complete && f.copy.Dirty() > tornBytes {
			n := f.copy.Notes()
			n.Complete = false
			if err := f.copy.SetNotes(ctx, n); err != nil {
				return err
			}
			f.cfg.Log.Warn("the replica is too far behind for one transaction; it is incomplete until it has caught up", "revision", f.copy.Revision())
		}
		if f.copy.Dirty() > commitBytes && !f.holdsCommits() {
			return f.commit(ctx)
		}
		f.publish(nil)
	case kindSurvivors:
		if fr.after != 0 && fr.after != f.survivorsUpTo {
			return fmt.Errorf("%w: survivors after %d, expected after %d", errFrame, fr.after, f.survivorsUpTo)
		}
		f.survivorsUpTo = fr.upTo
		n, err := f.copy.Retain(ctx, fr.after, fr.upTo, fr.survivors)
		if errors.Is(err, revlog.ErrMismatch) {
			return f.copyAgain(ctx, err)
		}
		if n > 0 {
			f.cfg.Log.Info("followed a compaction", "compacted", fr.compact, "deleted", n)
		}
		return err
	case kindMark:
		var compact int64
		for _, c := range fr.compacts {
			compact = max(compact, c.Revision)
		}
		if want := min(compact, f.copy.Revision()); f.survivorsUpTo < want {
			return fmt.Errorf("%w: survivors up to %d, mark at %d", errFrame, f.survivorsUpTo, want)
		}
		f.survivorsUpTo = 0
		f.unjournaled = f.unjournaled || f.torn || compact > f.copy.Revision()
		if err := f.copy.Mark(ctx, fr.compacts, fr.seq); err != nil {
			return err
		}
		f.torn = false
	case kindBeat:
		return f.applyBeat(ctx, fr)
	case kindError:
		return fmt.Errorf("the master ended the stream: %s", fr.err)
	}
	return nil
}

// applyHeader checks that the master's history continues that of the copy, and copies anew if
// it does not.
func (f *Follower) applyHeader(ctx context.Context, fr *frame) error {
	h := &fr.header
	if h.version != version {
		return fmt.Errorf("the master sends version %d of the replication stream, this agent reads %d: install the same version of relevo on both", h.version, version)
	}
	if h.cluster != f.cfg.Cluster {
		return fmt.Errorf("refused a stream of cluster %q: this host belongs to %q", h.cluster, f.cfg.Cluster)
	}
	if err := f.copy.Accepts(h.schema); err != nil {
		return fmt.Errorf("the master's datastore: %w: install the master's version of relevo on this host", err)
	}
	n, pos := f.copy.Notes(), f.copy.Revision()
	var why error
	switch {
	case n.Cluster != "" && n.Cluster != f.cfg.Cluster:
		why = fmt.Errorf("it is a replica of cluster %q", n.Cluster)
	case h.head < pos:
		why = fmt.Errorf("it has revision %d, the master only %d", pos, h.head)
	case pos > 0 && h.hasAnchor:
		why = f.copy.CheckAnchor(ctx, h.anchor)
	}
	for _, fork := range h.forks {
		if fork.Contains(pos) {
			why = fmt.Errorf("it has revisions %d to %d, which the master of term %d began without", fork.From+1, pos, fork.Term)
		}
	}
	if why != nil {
		return f.copyAgain(ctx, why)
	}
	if err := f.copy.Begin(ctx, h.schema); err != nil {
		return err
	}
	// The term in the notes is that of the rows, so applyBeat sets it when the copy has all of
	// them.
	n.Cluster, n.Forks = f.cfg.Cluster, h.forks
	if err := f.copy.SetNotes(ctx, n); err != nil {
		return err
	}
	f.cfg.Log.Info("following the master", "term", fr.term, "revision", pos, "head", h.head, "schema", h.schema.NameType)
	f.publish(func(t *tracker) { t.pos.HeadRevision = h.head; t.pos.Term = fr.term })
	return nil
}

// applyBeat handles a heartbeat. If the copy has everything that the master had, it is fresh;
// the first time, it is also complete.
func (f *Follower) applyBeat(ctx context.Context, fr *frame) error {
	whole := !f.torn && f.copy.Revision() >= fr.head
	if n := f.copy.Notes(); whole && (!n.Complete || n.Term != fr.term) {
		first := !n.Complete
		if err := f.copy.Index(ctx); errors.Is(err, revlog.ErrMismatch) {
			return f.copyAgain(ctx, err)
		} else if err != nil {
			return err
		}
		n.Complete, n.Term = true, fr.term
		f.unjournaled = true
		if err := f.copy.SetNotes(ctx, n); err != nil {
			return err
		}
		if first {
			if err := f.commit(ctx); err != nil {
				return err
			}
			f.cfg.Log.Info("the first replica is complete", "revision", f.copy.Revision())
		}
	}
	if whole && (f.Position().Unwritten != "" || f.unjournaled && f.journal.enabled()) {
		// Rows that were received before and then lost count only once they are on disk. So does a new term.
		if err := f.commit(ctx); err != nil {
			return err
		}
	}
	now := f.cfg.Clock()
	confirmed, doubt := f.confirmed.allows(now, f.copy.Revision(), 2*f.cfg.stallAfter)
	f.publish(func(t *tracker) {
		t.pos.HeadRevision, t.pos.Term, t.streamErr = fr.head, fr.term, doubt
		if whole {
			t.pos.Unwritten, t.caughtUp = "", true
		}
		if whole && confirmed {
			t.pos.FreshAt, t.stallErr = now, ""
			if !f.copy.Pending() {
				t.committedAt = now
			}
		}
		if fr.err != "" {
			t.identityErr = "the master cannot read its identity: " + fr.err
			t.identityReason = masterReason(fr.reason, fr.err)
		}
	})
	if fr.identity != "" {
		select { // only the newest digest matters
		case <-f.identityDigests:
		default:
		}
		f.identityDigests <- fr.identity
	}
	return nil
}

// publish updates the Position from the copy; more sets what the copy does not know.
func (f *Follower) publish(more func(*tracker)) {
	f.tracker.update(func(t *tracker) {
		t.pos.Revision = f.copy.Revision()
		if f.torn {
			t.pos.Revision = t.pos.Committed // a promotion would get no more
		}
		t.copyComplete = f.copy.Notes().Complete
		t.pos.Unopened, t.pos.Unusable = false, !t.copyComplete || f.copy.Notes().Cluster != f.cfg.Cluster
		if more != nil {
			more(t)
		}
		if !t.caughtUp && (t.pos.Revision < t.promised || !t.copyComplete && t.promised > 0) {
			t.newRun()
		}
	})
}

// commit ends the open transaction, with an fsync. A torn one stays open, unless the copy is
// marked as incomplete anyway.
func (f *Follower) commit(ctx context.Context) error {
	if f.torn && f.copy.Notes().Complete || !f.copy.Pending() {
		return nil
	}
	if f.cfg.Copies.InPlace() {
		f.reading.stop(errors.New("the standby had to write to its replica while that was read"))
	}
	if err := f.copy.Commit(ctx); err != nil {
		return err
	}
	f.unjournaled = false
	f.storedAt = f.cfg.Clock()
	f.journal.trim(f.copy.Revision())
	f.publish(func(t *tracker) { t.pos.Committed, t.committedAt = f.copy.Revision(), t.pos.FreshAt })
	return nil
}
