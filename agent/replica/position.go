package replica

import (
	"cmp"
	"context"
	"sync"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// Position tells how far a standby's replica has come, and why it does not follow the master if it does not.
type Position struct {
	// Revision is the highest revision in the replica. The rows above Committed are only in memory. They are committed
	// when the follower stops, as it does before a promotion, or from the journal by the next agent.
	Revision int64
	// Lasting and Answered are those of [revlog.Progress], at Revision.
	Lasting, Answered int64
	// Committed is the revision up to which the replica is on disk and survives a power cut.
	Committed int64
	// Confirmed is the revision up to which a promotion of this standby would have the rows of the master that it
	// follows. It is 0 while the replica follows no master, or has not caught up.
	Confirmed int64
	// Run is a random number that changes whenever the replica may have lost confirmed rows. A confirmation holds only
	// as long as Run stays the same.
	Run uint64
	// Stored is the revision up to which the lasting writes (all but Leases and Events) are on disk. It is 0 while
	// Confirmed is 0.
	Stored int64
	// HeadRevision is the master's newest revision, as last received.
	HeadRevision int64
	// FreshAt is the last moment, on the follower's clock, at which the replica had everything that the master had, or
	// 0 if there was no such moment since the agent started. The time since FreshAt is the lag, which also grows while
	// the stream stalls. FreshAt is taken when the heartbeat arrives, so it is too late by the heartbeat's time in
	// transit: milliseconds, or more on a very busy host.
	FreshAt time.Duration
	// Complete means that a promotion could use the replica and the identity: each was transferred in full at least
	// once.
	Complete bool
	// Unopened means that the follower has not read the replica yet, so Revision and Term are unknown. Unusable means
	// that Revision and Term do not count, because the replica is unreadable, incomplete or belongs to another cluster.
	Unopened, Unusable bool
	// IdentityErr tells people why the mirrored identity differs from the master's, or is "".
	IdentityErr string
	// IdentityDigest is the digest of the mirrored identity, "" if there is none.
	IdentityDigest string
	// Term is the term of the master that was followed last.
	Term uint64
	// Stalled tells why the stream is known to have stalled while the master went on writing. It becomes "" when the
	// replica is fresh again.
	Stalled string
	// Unwritten tells why received rows could not be written to the replica. It becomes "" when the replica has all
	// rows on disk again.
	Unwritten string
	// Err tells people why the replica does not follow the master or is incomplete, or is "".
	Err string
	// Reason is the code of Err.
	Reason lease.Reason
}

// Lag returns the number of revisions by which the replica is behind the master's last known revision.
func (p Position) Lag() int64 { return max(0, p.HeadRevision-p.Revision) }

// tracker holds the Position and wakes the callers of Wait when it changes.
type tracker struct {
	mu               sync.Mutex
	pos              Position
	copyComplete     bool // the first transfer of the datastore has finished
	identityComplete bool
	streamErr        string        // why no rows arrive
	stallErr         string        // see Position.Stalled
	identityErr      string        // see Position.IdentityErr
	identityReason   lease.Reason  // the code of identityErr
	committedFreshAt time.Duration // FreshAt of the rows that are on disk
	changed          chan struct{} // closed at each update

	journal          *journal
	receivedUpTo     int64         // the revision up to which the stream has delivered all rows
	lastingRevision  int64         // the revision of the newest lasting write up to receivedUpTo
	caughtUp         bool          // the replica has reached the master's newest revision in this stream
	highestConfirmed int64         // the highest Confirmed of this run
	confirms         chan struct{} // receives when Confirmed, Stored or Run has changed
}

// newTracker returns a tracker. If the journal shows that the previous agent has confirmed rows to the master, the
// tracker takes over that agent's [Position.Run], so that these confirmations stay valid.
func newTracker(j *journal) *tracker {
	t := &tracker{journal: j, changed: make(chan struct{}), confirms: make(chan struct{}, 1)}
	t.startNewRun()
	if run, promised := j.lastPromise(); promised > 0 { // publishPosition ends that run if the replica lacks those rows
		t.pos.Run = run
		t.highestConfirmed = promised
	}
	return t
}

// update calls change under the lock, recomputes the derived fields of the Position, and wakes those who wait for it. A
// new confirmed revision is written to the journal before any reader can see it.
func (t *tracker) update(change func(t *tracker)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := t.pos
	promisedBefore := t.highestConfirmed
	change(t)
	t.pos.Confirmed = 0
	t.pos.Stored = 0
	if t.caughtUp {
		t.pos.Confirmed = t.receivedUpTo
		t.highestConfirmed = max(t.highestConfirmed, t.receivedUpTo)
		t.pos.Stored = t.receivedUpTo
		// A lasting write is still only in memory, so only the committed rows count as stored.
		if t.lastingRevision > t.pos.Committed {
			t.pos.Stored = t.pos.Committed
		}
	}
	if t.highestConfirmed != promisedBefore {
		t.journal.setPromise(t.pos.Run, t.highestConfirmed)
	}
	if t.pos.Confirmed != before.Confirmed || t.pos.Stored != before.Stored || t.pos.Run != before.Run {
		wait.Wake(t.confirms)
	}
	t.pos.Complete = t.copyComplete && t.identityComplete
	t.pos.Stalled = t.stallErr
	t.pos.IdentityErr = t.identityErr
	t.pos.Reason, t.pos.Err = t.gravestFault()
	close(t.changed)
	t.changed = make(chan struct{})
}

// gravestFault returns the code and text of the gravest reason why the replica does not follow the master.
func (t *tracker) gravestFault() (lease.Reason, string) {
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

// get returns the Position, and a channel that is closed at its next update.
func (t *tracker) get() (Position, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.pos, t.changed
}

// hasUncommittedLasting reports whether the replica has caught up with the master and has received a lasting write (see
// isLasting) since its last commit.
func (t *tracker) hasUncommittedLasting() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.caughtUp && t.lastingRevision > t.pos.Committed
}

// Position returns the replica's position. It takes a lock and does no I/O.
func (f *Follower) Position() Position {
	p, _ := f.tracker.get()
	return p
}

// Confirms returns a channel that receives when Confirmed, Stored or Run of the Position has changed. Only one
// goroutine may read from it.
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
