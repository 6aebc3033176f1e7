package replica

import (
	"cmp"
	"context"
	"sync"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// Position tells how far a standby's copy is.
type Position struct {
	// Revision is the highest id in the copy. The rows above Committed are in memory only. They
	// are committed when the follower stops, as it does before a promotion, or by the next agent
	// from the journal.
	Revision int64
	// Committed is the revision up to which the copy is on disk and survives a power cut.
	Committed int64
	// Confirmed is the revision up to which a promotion would have the rows of the master that is followed; 0 while
	// the copy does not follow one, or has not caught up with it. That holds for as long as Run stays the same.
	Confirmed int64
	Run       uint64
	// Stored is the revision up to which the lasting writes are on disk; 0 while Confirmed is.
	Stored int64
	// HeadRevision is the master's newest revision, as last received.
	HeadRevision int64
	// FreshAt is the last moment, on the follower's clock, at which the copy had everything
	// that the master had; 0 if there was none since the agent started. Now minus FreshAt is
	// the lag in seconds, which also grows while the stream stalls. The moment is that of the
	// heartbeat's arrival, so it is too late by the heartbeat's time on the way: milliseconds,
	// more on a very busy host.
	FreshAt time.Duration
	// Complete means that a promotion could use the copy and the identity: each was finished
	// once.
	Complete bool
	// Unopened means that the follower has yet to read the replica, so Revision and Term are not known. Unusable means
	// that they do not count: the replica is unreadable, incomplete or of another cluster.
	Unopened, Unusable bool
	// IdentityErr says, for people, why the identity is not as on the master; "" if it is.
	IdentityErr string
	// IdentityDigest is the digest of the mirrored identity, "" if there is none.
	IdentityDigest string
	// Term of the master that was followed last.
	Term uint64
	// Stalled says why the stream is known to have stalled while the master went on. It is ""
	// again when the copy is fresh.
	Stalled string
	// Unwritten says why rows that were received could not be written to the copy. It is ""
	// again when the copy has everything, on disk.
	Unwritten string
	// Err says, for people, why the copy does not follow or is incomplete at the moment; "" if
	// all is well.
	Err string
	// Reason is the code of Err.
	Reason lease.Reason
}

// Lag returns the number of revisions that the copy is behind, as last received.
func (p Position) Lag() int64 { return max(0, p.HeadRevision-p.Revision) }

// tracker holds the Position and wakes the callers of Wait when it changes.
type tracker struct {
	mu               sync.Mutex
	pos              Position
	copyComplete     bool // the first copy was finished
	identityComplete bool
	streamErr        string        // why no rows arrive
	stallErr         string        // see Position.Stalled
	identityErr      string        // see Position.IdentityErr
	identityReason   lease.Reason  // its code
	committedAt      time.Duration // FreshAt of the rows that are on disk
	changed          chan struct{} // closed at each update

	journal  *journal
	received int64         // the stream has brought everything up to here
	lasting  int64         // the newest lasting write among that
	caughtUp bool          // the copy has had everything in this stream
	promised int64         // the highest Confirmed of this run
	confirms chan struct{} // delivers when Confirmed, Stored or Run has changed
}

func newTracker(j *journal) *tracker {
	t := &tracker{journal: j, changed: make(chan struct{}), confirms: make(chan struct{}, 1)}
	t.newRun()
	if run, promised := j.lastPromise(); promised > 0 { // publish ends that run if the copy falls short
		t.pos.Run = run
		t.promised = promised
	}
	return t
}

func (t *tracker) update(f func(t *tracker)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	was := t.pos
	promised := t.promised
	f(t)
	t.pos.Confirmed, t.pos.Stored = 0, 0
	if t.caughtUp {
		t.pos.Confirmed, t.promised = t.received, max(t.promised, t.received)
		t.pos.Stored = t.received
		if t.lasting > t.pos.Committed {
			t.pos.Stored = t.pos.Committed
		}
	}
	if t.promised != promised {
		t.journal.setPromise(t.pos.Run, t.promised)
	}
	if t.pos.Confirmed != was.Confirmed || t.pos.Stored != was.Stored || t.pos.Run != was.Run {
		wait.Wake(t.confirms)
	}
	t.pos.Complete = t.copyComplete && t.identityComplete
	t.pos.Stalled, t.pos.IdentityErr = t.stallErr, t.identityErr
	t.pos.Reason, t.pos.Err = t.fault()
	close(t.changed)
	t.changed = make(chan struct{})
}

// fault returns the gravest reason why the replica does not follow the master.
func (t *tracker) fault() (lease.Reason, string) {
	switch {
	case t.pos.Unwritten != "":
		return lease.ReasonUnwritten, t.pos.Unwritten
	case t.stallErr != "":
		return lease.ReasonStalled, t.stallErr
	case t.streamErr != "":
		return lease.ReasonOther, t.streamErr
	case t.identityErr != "":
		return cmp.Or(t.identityReason, lease.ReasonOther), t.identityErr
	}
	return "", ""
}

func (t *tracker) get() (Position, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.pos, t.changed
}

// lacksOnDisk reports whether a copy that has caught up has got a lasting write since its last commit.
func (t *tracker) lacksOnDisk() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.caughtUp && t.lasting > t.pos.Committed
}

// Position returns the copy's position. It takes a lock and does no I/O.
func (f *Follower) Position() Position {
	p, _ := f.tracker.get()
	return p
}

// Confirms returns a channel that delivers, to one reader, when Confirmed, Stored or Run of the position has changed.
func (f *Follower) Confirms() <-chan struct{} { return f.tracker.confirms }

// Wait returns when cond is true for the position, or ctx ends.
func (f *Follower) Wait(ctx context.Context, cond func(Position) bool) error {
	for {
		p, changed := f.tracker.get()
		if cond(p) {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		}
	}
}
