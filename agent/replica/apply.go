package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/revlog"
)

// streamTask is a function that Run's goroutine calls between two frames.
type streamTask struct {
	do   func(ctx context.Context) error
	done chan error // capacity 1
}

// runBetweenFrames has Run's goroutine, which owns the replica, call do between two frames of the stream, and returns
// the result. An error of do also ends the stream. If there is no stream, runBetweenFrames waits for one until ctx
// ends.
func (f *Follower) runBetweenFrames(ctx context.Context, do func(ctx context.Context) error) error {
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

// applyFrames is the main loop of one stream: it applies the frames in the inbox, commits periodically, compacts the
// replica, and runs the tasks of runBetweenFrames. streamErr is set if the stream broke, fell silent or was cancelled;
// the caller can then still apply the remaining frames. applyErr is set if work on the replica failed; the caller then
// must not.
func (f *Follower) applyFrames(ctx context.Context, in *inbox, failed <-chan error) (streamErr, applyErr error) {
	commitTicker := time.NewTicker(f.cfg.SyncEvery)
	defer commitTicker.Stop()
	silence := time.NewTimer(f.cfg.stallAfter)
	defer silence.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err(), nil
		case cause := <-failed:
			return cause, nil
		case <-silence.C:
			return fmt.Errorf("the stream stalled: nothing came for %s", f.cfg.stallAfter), nil
		case <-commitTicker.C:
			// If lasting writes are committed on arrival, the rest can wait longer, which spares the disk.
			if f.delaysCommits() || (f.cfg.CommitsLastingWrites() && f.cfg.Clock() < f.lastCommitAt+transientCommitEvery) {
				continue
			}
			f.writing.Store(true)
			err := f.commit(ctx)
			f.writing.Store(false)
			if err != nil {
				return nil, err
			}
			silence.Reset(f.cfg.stallAfter) // a commit may take seconds on an SD card; that is not the master's silence
		case kineCopy := <-f.compactionDue(in):
			if err := f.compactStep(ctx, kineCopy); err != nil {
				return nil, err
			}
			silence.Reset(f.cfg.stallAfter)
		case task := <-f.tasks:
			err := task.do(ctx)
			// The task has set the replica aside as requested: it has succeeded, but this stream must end.
			if errors.Is(err, errCopyAgainAsked) {
				task.done <- nil
				return nil, err
			}
			if task.done <- err; err != nil {
				return nil, err
			}
		case fr := <-in.frames:
			f.writing.Store(true)
			err := f.applyFrame(f.applyContext(ctx), fr)
			if err == nil && f.mustCommitNow(in) {
				err = f.commit(ctx)
			}
			f.writing.Store(false)
			in.room.Release(fr.weight())
			if err != nil {
				return nil, err
			}
			// confirmHead uses this count to tell a slow stream from a stalled one, so heartbeats do not count.
			if fr.kind == kindRows || fr.kind == kindSurvivors || fr.kind == kindMark {
				f.framesApplied.Add(1)
			}
			silence.Reset(f.cfg.stallAfter)
		}
	}
}

// mustCommitNow reports whether a lasting write (see isLasting) has to be committed now, so that the standby can
// confirm it. The commit waits until the inbox is empty, so that all rows that have arrived meanwhile share one fsync.
func (f *Follower) mustCommitNow(in *inbox) bool {
	return len(in.frames) == 0 && f.cfg.CommitsLastingWrites() && f.tracker.hasUncommittedLasting() && !f.delaysCommits()
}

// applyFrame applies one frame of the master's stream to the replica. An error ends the stream.
func (f *Follower) applyFrame(ctx context.Context, fr *frame) error {
	switch fr.kind {
	case kindHeader:
		return f.applyHeader(ctx, fr)
	case kindRows:
		return f.applyRows(ctx, fr)
	case kindSurvivors:
		return f.applySurvivors(ctx, fr)
	case kindMark:
		return f.applyMark(ctx, fr)
	case kindHeartbeat:
		return f.applyHeartbeat(ctx, fr)
	case kindAnswered:
		f.answered = fr.answered
	case kindError:
		return fmt.Errorf("the master ended the stream: %s", fr.err)
	}
	return nil
}

// applyRows adds a frame's rows to the replica's open transaction, and commits that transaction if it has grown large.
//
// Rows that come from an already compacted part of the master's log make the replica inconsistent: it is then in a
// state that the master never had. Such a transaction stays open until the master's compaction mark arrives.
func (f *Follower) applyRows(ctx context.Context, fr *frame) error {
	// If the master had compacted beyond the replica when it read these rows, then the rows that they superseded, or
	// the last rows of their keys, may be gone. The replica is inconsistent until the compaction mark arrives.
	if fr.compact > f.copy.Revision() && !f.inconsistent {
		if f.copy.PendingBytes() > 0 {
			// The earlier rows form a state that the master had. Commit them, so that they are not rolled back with
			// the new rows if the stream breaks.
			if err := f.commit(ctx); err != nil {
				return err
			}
		}
		f.inconsistent = true
	}
	if err := f.copy.Apply(ctx, fr.rows); err != nil {
		return err
	}
	f.progress = revlog.Progress{Head: f.copy.Revision(), Lasting: max(f.progress.Lasting, newestLasting(fr.rows)), Answered: f.answered}
	// The inconsistent transaction is too large to stay open. Marking the replica as incomplete allows the commit, and
	// keeps a promotion from using the replica.
	if f.inconsistent && f.copy.Notes().Complete && f.copy.PendingBytes() > maxInconsistentBytes {
		notes := f.copy.Notes()
		notes.Complete = false
		if err := f.copy.SetNotes(ctx, notes); err != nil {
			return err
		}
		f.cfg.Log.Warn("the replica is too far behind for one transaction; it is incomplete until it has caught up", "revision", f.copy.Revision())
	}
	if f.copy.PendingBytes() > commitBytes && !f.delaysCommits() {
		return f.commit(ctx)
	}
	f.publishPosition(nil)
	return nil
}

// applySurvivors repeats a compaction of the master for one range of revisions. The frame lists the survivors, which
// are the rows that the master still has in that range, and the replica deletes its other rows there. If the replica
// lacks a listed row or has a different one, it is copied again.
func (f *Follower) applySurvivors(ctx context.Context, fr *frame) error {
	// The ranges must follow each other without a hole. A range that begins at 0 starts the list anew.
	if fr.after != 0 && fr.after != f.survivorsUpTo {
		return fmt.Errorf("%w: survivors after %d, expected after %d", errFrame, fr.after, f.survivorsUpTo)
	}
	f.survivorsUpTo = fr.upTo
	deleted, err := f.copy.RepeatCompaction(ctx, fr.after, fr.upTo, fr.survivors)
	if errors.Is(err, revlog.ErrMismatch) {
		return f.copyAgain(ctx, err)
	}
	if deleted > 0 {
		f.cfg.Log.Info("followed a compaction", "compacted", fr.compact, "deleted", deleted)
	}
	return err
}

// applyMark stores the master's compaction mark, which is the revision up to which its log is compacted. That makes the
// replica consistent again. The master must already have listed the rows that the compaction has left (see
// applySurvivors), for all compacted revisions that the replica has.
func (f *Follower) applyMark(ctx context.Context, fr *frame) error {
	var compact int64
	for _, c := range fr.compacts {
		compact = max(compact, c.Revision)
	}
	if needed := min(compact, f.copy.Revision()); f.survivorsUpTo < needed {
		return fmt.Errorf("%w: survivors up to %d, mark at %d", errFrame, f.survivorsUpTo, needed)
	}
	f.survivorsUpTo = 0
	// The journal, from which a restarted agent recovers uncommitted rows, records neither inconsistent rows nor a mark
	// that advances the revision. Only a commit preserves these.
	f.hasUnjournaledChanges = f.hasUnjournaledChanges || f.inconsistent || compact > f.copy.Revision()
	if err := f.copy.SetCompactionMark(ctx, fr.compacts, fr.seq); err != nil {
		return err
	}
	if head := f.copy.Revision(); f.inconsistent || head != f.progress.Head { // rows were compacted away before they were sent
		f.progress = revlog.Progress{Head: head, Lasting: head}
	}
	f.inconsistent = false
	return nil
}

// applyHeader handles the first frame of a stream. It refuses another version, cluster or schema. If the master's
// history does not continue the replica's, it sets the replica aside to copy again.
func (f *Follower) applyHeader(ctx context.Context, fr *frame) error {
	header := &fr.header
	if header.version != streamVersion {
		return fmt.Errorf("the master sends version %d of the replication stream, this agent reads %d: install the same version of relevo on both", header.version, streamVersion)
	}
	if header.cluster != f.cfg.Cluster {
		return fmt.Errorf("refused a stream of cluster %q: this host belongs to %q", header.cluster, f.cfg.Cluster)
	}
	if err := f.copy.CheckSchema(header.schema); err != nil {
		return fmt.Errorf("the master's datastore: %w: install the master's version of relevo on this host", err)
	}
	notes := f.copy.Notes()
	revision := f.copy.Revision()
	var mismatch error
	switch {
	case notes.Cluster != "" && notes.Cluster != f.cfg.Cluster:
		mismatch = fmt.Errorf("it is a replica of cluster %q", notes.Cluster)
	case header.head < revision:
		mismatch = fmt.Errorf("it has revision %d, the master only %d", revision, header.head)
	case revision > 0 && header.hasAnchor:
		// The anchor is the checksum of the master's newest row up to revision. The replica must have the same row.
		mismatch = f.copy.CheckAnchor(ctx, header.anchor)
	}
	// A fork is a jump of the master's revisions. A replica that ends among the skipped revisions has writes that the
	// master never got.
	for _, fork := range header.forks {
		if fork.Contains(revision) {
			mismatch = fmt.Errorf("it has revisions %d to %d, which the master of term %d began without", fork.From+1, revision, fork.Term)
		}
	}
	if mismatch != nil {
		return f.copyAgain(ctx, mismatch)
	}
	if err := f.copy.Begin(ctx, header.schema); err != nil {
		return err
	}
	// The term in the notes describes the rows, so applyHeartbeat sets it only when the replica has all rows of the
	// master.
	notes.Cluster = f.cfg.Cluster
	notes.Forks = header.forks
	if err := f.copy.SetNotes(ctx, notes); err != nil {
		return err
	}
	f.cfg.Log.Info("following the master", "term", fr.term, "revision", revision, "head", header.head, "schema", header.schema.NameType)
	f.publishPosition(func(t *tracker) { t.pos.HeadRevision = header.head; t.pos.Term = fr.term })
	return nil
}

// applyHeartbeat handles a heartbeat, which tells the master's newest revision and the digest of its identity. If the
// replica has that revision, it is marked as complete and as belonging to this term. It also counts as up to date (see
// Position.FreshAt) if confirmHead has got no newer revision from the master on a second connection. The digest is
// passed on to runIdentity.
func (f *Follower) applyHeartbeat(ctx context.Context, fr *frame) error {
	hasAllRows := !f.inconsistent && f.copy.Revision() >= fr.head
	if notes := f.copy.Notes(); hasAllRows && (!notes.Complete || notes.Term != fr.term) {
		firstTime := !notes.Complete
		// A new replica is filled without indexes, which is much faster. It needs them before it counts as complete.
		if err := f.copy.CreateMissingIndexes(ctx); errors.Is(err, revlog.ErrMismatch) {
			return f.copyAgain(ctx, err)
		} else if err != nil {
			return err
		}
		notes.Complete = true
		notes.Term = fr.term
		f.hasUnjournaledChanges = true
		if err := f.copy.SetNotes(ctx, notes); err != nil {
			return err
		}
		if firstTime {
			if err := f.commit(ctx); err != nil {
				return err
			}
			f.cfg.Log.Info("the first replica is complete", "revision", f.copy.Revision())
		}
	}
	if hasAllRows && (f.Position().Unwritten != "" || (f.hasUnjournaledChanges && f.journal.enabled())) {
		// After a failed write, the rows count only once they are on disk. The same holds for changes that the journal
		// does not record, such as a new term.
		if err := f.commit(ctx); err != nil {
			return err
		}
	}
	if hasAllRows && f.Position().Unwritten != "" { // the rows of a failed commit may be back, but only in the page cache
		if err := f.copy.Rewrite(ctx); err != nil {
			return err
		}
	}
	now := f.cfg.Clock()
	confirmed, whyUnconfirmed := f.masterHead.confirmsFresh(now, f.copy.Revision(), 2*f.cfg.stallAfter)
	f.publishPosition(func(t *tracker) {
		t.pos.HeadRevision = fr.head
		t.pos.Term = fr.term
		t.streamErr = whyUnconfirmed
		if hasAllRows {
			t.pos.Unwritten = ""
			t.caughtUp = true
		}
		if hasAllRows && confirmed {
			t.pos.FreshAt = now
			t.stallErr = ""
			if !f.copy.HasPendingChanges() {
				t.committedFreshAt = now
			}
		}
		if fr.err != "" {
			t.identityErr = "the master cannot read its identity: " + fr.err
			t.identityReason = cmp.Or(fr.reason, lease.ReasonOther)
		}
	})
	if fr.identity != "" {
		// Only the newest digest matters, so drop an unread one. The send then cannot block.
		select {
		case <-f.identityDigests:
		default:
		}
		f.identityDigests <- fr.identity
	}
	return nil
}

// publishPosition copies the state of the replica into the Position. alsoSet, if not nil, changes further fields in the
// same update. If the replica lacks rows that this standby has confirmed to the master, it withdraws these
// confirmations by changing [Position.Run].
func (f *Follower) publishPosition(alsoSet func(*tracker)) {
	f.tracker.update(func(t *tracker) {
		t.pos.Revision = f.copy.Revision()
		if f.inconsistent {
			t.pos.Revision = t.pos.Committed // a promotion would roll the inconsistent rows back
		}
		t.pos.Lasting = t.pos.Revision
		t.pos.Answered = 0
		if f.progress.Head == t.pos.Revision {
			t.pos.Lasting = f.progress.Lasting
			t.pos.Answered = f.progress.Answered
		}
		t.copyComplete = f.copy.Notes().Complete
		t.pos.Unopened = false
		t.pos.Unusable = !t.copyComplete || f.copy.Notes().Cluster != f.cfg.Cluster
		if alsoSet != nil {
			alsoSet(t)
		}
		lacksConfirmedRows := t.pos.Revision < t.highestConfirmed || (!t.copyComplete && t.highestConfirmed > 0)
		if !t.caughtUp && lacksConfirmedRows {
			t.startNewRun()
		}
	})
}

// commit commits the replica's open transaction with an fsync, and drops the committed rows from the journal, which
// kept them for a restart of the agent. It does nothing while the transaction holds a state that the master never had
// (f.inconsistent), unless the replica is marked as incomplete anyway.
func (f *Follower) commit(ctx context.Context) error {
	if (f.inconsistent && f.copy.Notes().Complete) || !f.copy.HasPendingChanges() {
		return nil
	}
	// This commit overwrites parts of the file, so a running ReadImage would return a corrupt image.
	if f.cfg.Copies.CommitsInPlace() {
		f.imageRead.abort(errors.New("the standby had to write to its replica while that was read"))
	}
	notes := f.copy.Notes()
	notes.Progress = f.progress
	if err := f.copy.SetNotes(ctx, notes); err != nil {
		return err
	}
	if err := f.copy.Commit(ctx); err != nil {
		return err
	}
	f.hasUnjournaledChanges = false
	f.lastCommitAt = f.cfg.Clock()
	f.journal.trim(f.copy.Revision())
	f.publishPosition(func(t *tracker) {
		t.pos.Committed = f.copy.Revision()
		t.committedFreshAt = t.pos.FreshAt
	})
	return nil
}
