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
	"relevo.dev/relevo/agent/replica/verify"
	"relevo.dev/relevo/agent/util/wait"
)

// FollowerConfig configures a Follower. Zero durations mean the default.
type FollowerConfig struct {
	// Dir is <data_dir>/replica. The copy is a file in it, the identity lies in identity/.
	Dir     string
	Cluster string
	Copies  Copies // nil: KineCopies
	// Term returns the highest term that this agent knows of. The follower refuses streams of
	// older terms.
	Term func() uint64
	// Changed returns a channel that is closed when the term or its master may have changed. nil = they never do.
	Changed func() <-chan struct{}
	// Get sends a GET for uri (path and query) to the current master's peer port. It returns an
	// error if no master is known.
	Get verify.Getter
	// Identity lists the files and directories that this host accepts as identity. If it is empty,
	// the follower neither needs nor mirrors an identity.
	Identity []string
	// MayMiss lists those of Identity that may be absent. Needed lists files below it without
	// which the identity is incomplete.
	MayMiss, Needed []string
	Applied         []string               // see [files.Spec]
	Accept          func(path string) bool // see [files.Spec]
	// Clock reads CLOCK_BOOTTIME.
	Clock func() time.Duration
	Log   *slog.Logger
	// SyncEvery is the longest time that rows wait in memory before they are written, all at
	// once with one fsync (default 30 s). If this host loses power, it
	// asks for them again. They are lost only if the master is lost for good within that time,
	// too.
	SyncEvery time.Duration
	// Stores reports whether lasting writes are committed as they arrive. The others then wait for storeEvery if that is
	// longer than SyncEvery. nil = never.
	Stores func() bool
	// JournalDir is a directory on a tmpfs in which these rows outlive the agent. "" = they do not.
	JournalDir string
	// Heritage is this host's own datastore, which may become the copy. nil = it never does.
	Heritage *Heritage

	// Tests set these lower.
	stallAfter         time.Duration // silence, without even a heartbeat, that ends a stream (5 s)
	confirmEvery       time.Duration // interval of the questions for the master's newest revision (2 s)
	recheckEvery       time.Duration // interval of the checks of the mirrored identity (1 min)
	retryMin, retryMax time.Duration // limits of the pause between two streams (250 ms, 5 s)
}

const (
	// storeEvery is how long Leases and Events wait for a commit if no lasting write brings one.
	storeEvery = 5 * time.Minute
	// commitBytes of rows in the open transaction are committed before SyncEvery is over.
	commitBytes = 4 << 20
	// tornBytes limits the transaction over a compacted stretch, which cannot be committed. Beyond
	// it the copy is marked as incomplete, and then can.
	tornBytes = 64 << 20
)

// Follower follows the master and keeps the copy and the mirror up to date.
type Follower struct {
	cfg             FollowerConfig
	tracker         *tracker
	journal         *journal
	mirror          *files.Mirror
	identityDigests chan string // newest digest heard; capacity 1
	tasks           chan streamTask

	applied     atomic.Uint64 // frames that changed the copy
	busy        atomic.Bool   // the copy is being written
	comparisons atomic.Int32  // that are running; see holdCompaction
	confirmed   confirmation
	reading     reading

	// Only Run's goroutine uses the rest.
	copyChecked   bool  // the entire check was run, and nothing has hinted at damage since
	toReplay      int64 // what the previous agent has confirmed, until the journal is replayed
	unjournaled   bool  // the open transaction has changes without which the journal cannot be replayed
	copy          Copy
	torn          bool          // the open transaction is not a state that the master ever had
	survivorsUpTo int64         // survivors were compared up to here, since the last mark
	compactedAt   int64         // the replica's revision at the last step of its compaction
	compactFrom   time.Duration // no step before this time of the Clock
	storedAt      time.Duration // when the last commit ended
	writeErr      error         // why rows of the last stream could not be written
}

// CopyPath returns the path of the copy, for Verify and Install.
func (f *Follower) CopyPath() string { return filepath.Join(f.cfg.Dir, f.cfg.Copies.File()) }

// MirrorDir returns the directory of the mirrored identity, for files.Install.
func (f *Follower) MirrorDir() string { return filepath.Join(f.cfg.Dir, "identity") }

// Identity returns the mirror of the identity.
func (f *Follower) Identity() *files.Mirror { return f.mirror }

// NewFollower returns a follower; [Follower.Run] starts it.
func NewFollower(cfg FollowerConfig) *Follower {
	def := func(d *time.Duration, v time.Duration) {
		if *d <= 0 {
			*d = v
		}
	}
	def(&cfg.SyncEvery, 30*time.Second)
	def(&cfg.stallAfter, 5*time.Second)
	def(&cfg.confirmEvery, 2*time.Second)
	def(&cfg.recheckEvery, time.Minute)
	def(&cfg.retryMin, 250*time.Millisecond)
	def(&cfg.retryMax, 5*time.Second)
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Changed == nil {
		cfg.Changed = func() <-chan struct{} { return nil }
	}
	if cfg.Stores == nil {
		cfg.Stores = func() bool { return false }
	}
	if cfg.Copies == nil {
		cfg.Copies = KineCopies{}
	}
	f := &Follower{cfg: cfg, identityDigests: make(chan string, 1), tasks: make(chan streamTask)}
	f.journal = newJournal(cfg.JournalDir, cfg.Cluster, cfg.Log)
	f.tracker = newTracker(f.journal)
	f.toReplay = f.tracker.promised
	f.mirror = files.NewMirror(f.MirrorDir(), files.Spec{Roots: cfg.Identity, MayMiss: cfg.MayMiss, Needed: cfg.Needed, Applied: cfg.Applied, Accept: cfg.Accept})
	f.tracker.update(func(t *tracker) {
		t.identityComplete = len(cfg.Identity) == 0
		t.streamErr = "not connected to a master yet"
		t.pos.Unopened = true
	})
	return f
}

// Run follows the master until ctx ends. It reconnects, resumes where the copy ends, and copies
// anew when the histories differ. When it returns, the copy is closed, ready to be verified and
// installed. An error means that the last rows could not be written. Run may be called again.
func (f *Follower) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	f.copyChecked = false // a promotion may have failed for it
	g.Go(func() error { return errors.Join(f.runRows(ctx), f.finishReplay(ctx)) })
	if len(f.cfg.Identity) > 0 {
		g.Go(func() error { return f.runIdentity(ctx) })
	}
	return g.Wait()
}

func (f *Follower) runRows(ctx context.Context) error {
	retry := wait.Backoff{First: f.cfg.retryMin, Longest: f.cfg.retryMax}
	loggedAt := time.Duration(0)
	for ctx.Err() == nil {
		before, changed := f.Position().FreshAt, f.cfg.Changed()
		err := f.follow(ctx)
		if ctx.Err() != nil {
			return f.writeErr
		}
		if f.cfg.Copies.Unusable(err) {
			f.copyChecked = false
		}
		if at := f.Position().FreshAt; at != before || at != 0 && f.cfg.Clock() < at+2*f.cfg.retryMax {
			retry.Reset() // the master's agent may be restarting, and its API then waits for this standby
		}
		pause := retry.Next()
		// A master may be away for days: once a minute is enough.
		if now := f.cfg.Clock(); loggedAt == 0 || now > loggedAt+time.Minute || f.Position().FreshAt != before {
			loggedAt = now
			f.cfg.Log.Warn("not following the master", "revision", f.Position().Revision, "retry", pause, "err", err)
		}
		f.tracker.update(func(t *tracker) { t.streamErr = errText(err, "the stream ended") })
		select {
		case <-ctx.Done():
		case <-changed: // a new master's writes have no copy until this host follows it
			retry.Reset()
		case <-time.After(pause):
		}
	}
	return nil
}

// follow opens the copy and one stream, and applies the stream until it ends.
func (f *Follower) follow(ctx context.Context) (err error) {
	f.writeErr = nil
	if err := f.openCopy(ctx); err != nil {
		f.tracker.update(func(t *tracker) { t.pos.Unopened, t.pos.Unusable = false, true })
		return err
	}
	f.journal.reset()
	defer func() { err = errors.Join(err, f.closeCopy(ctx)) }()
	running := ctx // outlives the stream, whose last frames are applied after its end
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Only the connection ends with the term. Rows that have arrived are written as after any other loss of it.
	inTerm, endTerm := f.untilNextTerm(ctx)
	defer endTerm()
	if err := f.inherit(inTerm); err != nil {
		return err
	}

	q := f.query()
	q.Set("after", strconv.FormatInt(f.copy.Revision(), 10))
	resp, err := f.request(inTerm, pathRows, q)
	if err != nil {
		return err
	}
	in, failed := newInbox(), make(chan error, 2)
	var wg sync.WaitGroup
	f.confirmed.reset()
	wg.Go(func() { f.confirmHead(ctx, failed) })
	at := f.copy.Revision()
	wg.Go(func() { failed <- f.receive(ctx, resp.Body, in, at) })
	ended, err := f.applyFrames(ctx, in, failed)
	cancel()
	resp.Body.Close() // ends a read that ignores ctx
	wg.Wait()
	if err == nil {
		err = f.applyRest(running, in)
	}
	f.tracker.update(func(t *tracker) { t.caughtUp = false })
	return cmp.Or(err, ended)
}

// errNewTerm ends a connection to the master of an earlier term, which may be off and would be missed only after seconds.
var errNewTerm = errors.New("a new term has begun")

// untilNextTerm returns a context that ends with the present term.
func (f *Follower) untilNextTerm(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	changed, term := f.cfg.Changed(), f.cfg.Term()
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

// query returns the parameters that a Source expects with every request.
func (f *Follower) query() url.Values {
	return url.Values{
		"cluster":     {f.cfg.Cluster},
		"term":        {strconv.FormatUint(f.cfg.Term(), 10)},
		paramReasons:  {"1"},
		"more":        {"1"}, // Release 8 reads this.
		"accepts_ids": {"1"}, // Release 8 reads this.
	}
}

// request sends a GET to the master. If the master refuses it, the error is a *refusalError.
func (f *Follower) request(ctx context.Context, path string, q url.Values) (*http.Response, error) {
	resp, err := f.cfg.Get(ctx, path+"?"+q.Encode())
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
