package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/replica/verify"
	"relevo.dev/relevo/agent/util/wait"
)

// FollowerConfig configures a Follower. Zero durations mean the default.
type FollowerConfig struct {
	// Dir is <data_dir>/replica. It holds the replica's database file, and the mirror of the identity in identity/.
	Dir     string
	Cluster string
	Copies  Copies // nil: KineCopies
	// Term returns the highest term that this agent knows of. The follower refuses streams of
	// older terms.
	Term func() uint64
	// Changed returns a channel that is closed when the term or its master may have changed. nil means that they never
	// change.
	Changed func() <-chan struct{}
	// Get sends a GET for uri (path and query) to the current master's peer port. It returns an
	// error if no master is known.
	Get verify.Getter
	// Identity lists the files and directories that this host accepts as identity. If it is empty,
	// the follower neither needs nor mirrors an identity.
	Identity []string
	// MayMiss lists the paths of Identity that may be absent. Needed lists files below Identity without which the
	// identity is incomplete.
	MayMiss, Needed []string
	Applied         []string               // see [files.Spec]
	Accept          func(path string) bool // see [files.Spec]
	// Clock reads CLOCK_BOOTTIME.
	Clock func() time.Duration
	Log   *slog.Logger
	// SyncEvery is the longest time that rows wait in memory before they are written together with one fsync (default
	// 30 s). If this host loses power, it requests those rows again. They are lost only if the master is also lost for
	// good within that time.
	SyncEvery time.Duration
	// CommitsLastingWrites reports whether lasting writes (all but Leases and Events) are committed as they arrive.
	// Other writes then wait for transientCommitEvery, if that is longer than SyncEvery. nil means never.
	CommitsLastingWrites func() bool
	// JournalDir is a directory on a tmpfs in which uncommitted rows survive a restart of the agent. "" means no
	// journal.
	JournalDir string
	// FormerDatastore describes the datastore with which this host was the master, and which may become its replica.
	// nil means that it never does.
	FormerDatastore *FormerDatastore

	// Tests set these lower.
	stallAfter         time.Duration // silence, without even a heartbeat, that ends a stream (5 s)
	confirmEvery       time.Duration // interval of the requests for the master's newest revision (2 s)
	recheckEvery       time.Duration // interval of the checks of the mirrored identity (1 min)
	retryMin, retryMax time.Duration // limits of the pause between two streams (250 ms, 5 s)
}

const (
	// transientCommitEvery is how long Leases and Events wait for a commit if no lasting write causes one.
	transientCommitEvery = 5 * time.Minute
	// commitBytes is the size at which the open transaction is committed without waiting for SyncEvery.
	commitBytes = 4 << 20
	// maxInconsistentBytes limits an inconsistent transaction, which cannot be committed. Beyond this size the replica
	// is marked as incomplete, which allows the commit.
	maxInconsistentBytes = 64 << 20
)

// Follower runs on a standby. It keeps the replica of the datastore and the mirror of the identity up to date.
type Follower struct {
	cfg             FollowerConfig
	tracker         *tracker
	journal         *journal
	mirror          *files.Mirror
	identityDigests chan string // the newest digest of the master's identity; capacity 1
	tasks           chan streamTask

	framesApplied atomic.Uint64 // counts the frames that changed the replica
	writing       atomic.Bool   // the replica is being written
	comparisons   atomic.Int32  // counts the running comparisons; see pauseCompaction
	masterHead    headConfirmation
	imageRead     imageRead

	// Only Run's goroutine uses the fields below.
	copyChecked            bool  // the replica has passed its check, and nothing has hinted at damage since
	replayUpTo             int64 // the revision that the previous agent confirmed; 0 once the journal is replayed
	hasUnjournaledChanges  bool  // the open transaction has changes without which the journal cannot be replayed
	copy                   Copy
	progress               revlog.Progress // of the replica, including the open transaction
	answered               int64           // as the present stream has told last
	inconsistent           bool            // the open transaction is not a state that the master ever had
	survivorsUpTo          int64           // the revision up to which survivors were applied since the last mark
	lastCompactionRevision int64           // the replica's revision at the last step of its compaction
	nextCompactionAt       time.Duration   // earliest time of the next step, on the Clock
	lastCommitAt           time.Duration   // when the last commit ended
	writeErr               error           // why rows of the last stream could not be written
}

// CopyPath returns the path of the replica's database file, which a promotion verifies and installs.
func (f *Follower) CopyPath() string { return filepath.Join(f.cfg.Dir, f.cfg.Copies.File()) }

// MirrorDir returns the directory with this standby's copy of the master's identity, for files.Install.
func (f *Follower) MirrorDir() string { return filepath.Join(f.cfg.Dir, "identity") }

// Identity returns this standby's copy of the master's identity.
func (f *Follower) Identity() *files.Mirror { return f.mirror }

// NewFollower returns a follower; [Follower.Run] starts it.
func NewFollower(cfg FollowerConfig) *Follower {
	setDefault := func(field *time.Duration, value time.Duration) {
		if *field <= 0 {
			*field = value
		}
	}
	setDefault(&cfg.SyncEvery, 30*time.Second)
	setDefault(&cfg.stallAfter, 5*time.Second)
	setDefault(&cfg.confirmEvery, 2*time.Second)
	setDefault(&cfg.recheckEvery, time.Minute)
	setDefault(&cfg.retryMin, 250*time.Millisecond)
	setDefault(&cfg.retryMax, 5*time.Second)
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Changed == nil {
		cfg.Changed = func() <-chan struct{} { return nil }
	}
	if cfg.CommitsLastingWrites == nil {
		cfg.CommitsLastingWrites = func() bool { return false }
	}
	if cfg.Copies == nil {
		cfg.Copies = KineCopies{}
	}
	f := &Follower{cfg: cfg, identityDigests: make(chan string, 1), tasks: make(chan streamTask)}
	f.journal = newJournal(cfg.JournalDir, cfg.Cluster, cfg.Log)
	f.tracker = newTracker(f.journal)
	// The tracker has read from the journal what the previous agent confirmed to the master. openCopy recovers those
	// rows.
	f.replayUpTo = f.tracker.highestConfirmed
	f.mirror = files.NewMirror(f.MirrorDir(), files.Spec{
		Roots:   cfg.Identity,
		MayMiss: cfg.MayMiss,
		Needed:  cfg.Needed,
		Applied: cfg.Applied,
		Accept:  cfg.Accept,
	})
	f.tracker.update(func(t *tracker) {
		t.identityComplete = len(cfg.Identity) == 0
		t.streamErr = "not connected to a master yet"
		t.pos.Unopened = true
	})
	return f
}

// Run follows the master until ctx ends. It reconnects, resumes where the replica ends, and copies again from the
// beginning if the histories differ. When Run returns, the replica is closed and can be verified and installed. An
// error means that the last rows could not be written. Run may be called again.
func (f *Follower) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	f.copyChecked = false // a promotion may have failed because the replica is damaged
	g.Go(func() error { return errors.Join(f.runRows(ctx), f.finishReplay(ctx)) })
	if len(f.cfg.Identity) > 0 {
		g.Go(func() error { return f.runIdentity(ctx) })
	}
	return g.Wait()
}

// runRows follows one stream after the other until ctx ends, with a growing pause after each failure. It returns an
// error only if rows of the last stream could not be written.
func (f *Follower) runRows(ctx context.Context) error {
	retry := wait.Backoff{First: f.cfg.retryMin, Longest: f.cfg.retryMax}
	loggedAt := time.Duration(0)
	for ctx.Err() == nil {
		freshBefore := f.Position().FreshAt
		changed := f.cfg.Changed()
		err := f.follow(ctx)
		if ctx.Err() != nil {
			return f.writeErr
		}
		// The next attempt then checks the replica, and sets it aside if it is damaged.
		if f.cfg.Copies.IsUnusable(err) {
			f.copyChecked = false
		}
		// Retry quickly if the replica was fresh a moment ago: the master's agent may be restarting, and its API then
		// waits for this standby.
		if freshAt := f.Position().FreshAt; freshAt != freshBefore || (freshAt != 0 && f.cfg.Clock() < freshAt+2*f.cfg.retryMax) {
			retry.Reset()
		}
		pause := retry.Next()
		// A master may be away for days, so log at most once a minute while nothing changes.
		if now := f.cfg.Clock(); loggedAt == 0 || now > loggedAt+time.Minute || f.Position().FreshAt != freshBefore {
			loggedAt = now
			f.cfg.Log.Warn("not following the master", "revision", f.Position().Revision, "retry", pause, "err", err)
		}
		f.tracker.update(func(t *tracker) { t.streamErr = errText(err, "the stream ended") })
		select {
		case <-ctx.Done():
		case <-changed: // a new master's writes are unprotected until this host follows it
			retry.Reset()
		case <-time.After(pause):
		}
	}
	return nil
}

// follow opens the replica and one stream from the master, and applies the stream until it ends. It then applies the
// frames that have already arrived, closes the replica, and returns why the stream ended.
func (f *Follower) follow(ctx context.Context) (err error) {
	f.writeErr = nil
	f.answered = 0
	if err := f.openCopy(ctx); err != nil {
		f.tracker.update(func(t *tracker) {
			t.pos.Unopened = false
			t.pos.Unusable = true
		})
		return err
	}
	// openCopy has committed the rows that the journal had kept, so they can go.
	f.journal.reset()
	defer func() { err = errors.Join(err, f.closeCopy(ctx)) }()
	runCtx := ctx // outlives the stream, whose last frames are applied after its end
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// A new term ends only the connection. Rows that have arrived are still written, as after any other loss of the
	// connection.
	termCtx, endTerm := f.untilNextTerm(ctx)
	defer endTerm()
	if err := f.reuseFormerDatastore(termCtx); err != nil {
		return err
	}

	query := f.commonParams()
	query.Set("after", strconv.FormatInt(f.copy.Revision(), 10))
	resp, err := f.request(termCtx, pathRows, query)
	if err != nil {
		return err
	}
	in := newInbox()
	failed := make(chan error, 2) // one place for each of the two goroutines
	var wg sync.WaitGroup
	f.masterHead.reset()
	wg.Go(func() { f.confirmHead(ctx, failed) })
	startRevision := f.copy.Revision()
	wg.Go(func() { failed <- f.receive(ctx, resp.Body, in, startRevision) })
	streamErr, err := f.applyFrames(ctx, in, failed)
	cancel()
	resp.Body.Close() // ends a read that ignores ctx
	wg.Wait()
	if err == nil {
		err = f.drainInbox(runCtx, in)
	}
	f.tracker.update(func(t *tracker) { t.caughtUp = false })
	return cmp.Or(err, streamErr)
}

// errNewTerm ends a connection to the master of an earlier term. That host may be off, which the connection itself
// would reveal only after seconds.
var errNewTerm = errors.New("a new term has begun")

// untilNextTerm returns a context that is cancelled with errNewTerm when the term changes. The caller must call stop.
func (f *Follower) untilNextTerm(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	changed := f.cfg.Changed()
	term := f.cfg.Term()
	var wg sync.WaitGroup
	wg.Go(func() {
		for f.cfg.Term() == term {
			select {
			case <-ctx.Done():
				return
			case <-changed:
				changed = f.cfg.Changed()
			}
		}
		cancel(errNewTerm)
	})
	return ctx, func() { cancel(nil); wg.Wait() }
}

// commonParams returns the URL parameters that the master's Source expects with every request.
func (f *Follower) commonParams() url.Values {
	return url.Values{
		"cluster":     {f.cfg.Cluster},
		"term":        {strconv.FormatUint(f.cfg.Term(), 10)},
		paramReasons:  {"1"},
		paramAnswered: {"1"},
	}
}

// request sends a GET to the master. If the master refuses it, the error is a *refusalError.
func (f *Follower) request(ctx context.Context, path string, query url.Values) (*http.Response, error) {
	resp, err := f.cfg.Get(ctx, path+"?"+query.Encode())
	if err != nil {
		return nil, fmt.Errorf("request %s from the master: %w", path, err)
	}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
		return nil, &refusalError{
			text:   fmt.Sprintf("the master refused %s: %s (%s)", path, strings.TrimSpace(string(text)), resp.Status),
			reason: lease.Reason(resp.Header.Get(files.ReasonHeader)),
		}
	}
	return resp, nil
}
