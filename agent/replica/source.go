package replica

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/replica/verify"
)

// Source serves these paths, and [verify.Path].
const (
	pathRows     = "/v1/replica/rows"
	pathHead     = "/v1/replica/head"
	pathIdentity = "/v1/replica/identity"
	pathFile     = "/v1/replica/identity/file"
)

// SourceConfig configures a Source.
type SourceConfig struct {
	// Path of kine's SQLite file; "" for another Datastore.
	Path      string
	Datastore Datastore // nil: Kine(Path)
	// Cluster is the name of the cluster. Standbys of another one are refused.
	Cluster string
	// Term returns the term that this host holds, and whether it serves standbys. After its
	// control plane died the master still serves, so that they can drain its log, until it
	// releases the term. While it does not serve, the datastore is closed. For promotions see
	// Pause.
	Term func() (term uint64, serving bool)
	// Identity lists the files and directories that make up the identity.
	Identity []string
	// MayMiss lists those of Identity that may be absent. Needed lists files below it that must
	// be there.
	MayMiss, Needed []string
	More            func() []string // see [files.Spec]
	Log             *slog.Logger
	// Poll does without inotify, for which a simulated clock cannot wait.
	Poll bool

	// beat is the interval of the heartbeats on an idle stream, and of the looks at the datastore
	// without an event of inotify; 0 means 1 s. Tests set it lower.
	beat time.Duration
}

// Source serves the master's state to standbys.
type Source struct {
	cfg     SourceConfig
	scanner *files.Scanner
	sums    *verify.Handler

	scan      lastingScan
	lastHead  atomic.Int64 // see Revision
	sent      atomic.Int64 // the highest revision sent since this host began to serve
	repairs   atomic.Int64 // counts the times that a repair has changed the survivors
	repairErr atomic.Pointer[error]
	rewound   atomic.Bool
	damaged   atomic.Bool // see SetDamaged
	metDamage atomic.Pointer[Damage]

	openMu     sync.Mutex // held while the reader is opened or closed
	paused     bool       // guarded by openMu
	stopRepair func()     // likewise; nil = none was started on this reader

	mu             sync.Mutex
	reader         Reader
	badReader      Reader        // a reader that returned an error and must be reopened
	readerErr      error         // why there is no reader
	wake           chan struct{} // closed when there may be something new
	done           chan struct{} // closed when Run ends
	streams        int
	reopens        chan chan struct{} // see reopenNow
	streamsChanged chan struct{}      // receives when streams changed; capacity 1
}

// NewSource returns a source; [Source.Run] starts it.
func NewSource(cfg SourceConfig) *Source {
	if cfg.beat <= 0 {
		cfg.beat = time.Second
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Datastore == nil {
		cfg.Datastore = Kine(cfg.Path)
	}
	s := &Source{
		cfg: cfg, scanner: files.NewScanner(files.Spec{Roots: cfg.Identity, MayMiss: cfg.MayMiss, Needed: cfg.Needed, More: cfg.More}, 2*cfg.beat),
		readerErr: errNotRunning, wake: make(chan struct{}), done: make(chan struct{}), reopens: make(chan chan struct{}), streamsChanged: make(chan struct{}, 1),
	}
	s.sums = verify.NewHandler(s.answer)
	return s
}

var errNotRunning = errors.New("the agent's replication source is not running")

// Run keeps the datastore open, reopens it when it is replaced, and wakes the streams when it
// changes. It returns nil when ctx ends, and the streams end with it. Call it once.
func (s *Source) Run(ctx context.Context) error {
	defer s.stop()
	scanCtx, stopScan := context.WithCancel(ctx)
	var scan sync.WaitGroup
	if !s.cfg.Poll {
		scan.Go(func() { _ = s.scanner.Run(scanCtx) })
	}
	defer scan.Wait()
	defer stopScan()
	w, err := newWaker(s.path(), s.cfg.Poll)
	if err != nil { // out of inotify instances
		s.cfg.Log.Warn("inotify is not available; the datastore's log is checked 100 times a second instead", "err", err)
	}
	defer w.close()
	tick := time.NewTicker(s.cfg.beat)
	defer tick.Stop()
	for {
		s.reopen(ctx)
		w.setFollowed(s.Streams() > 0)
		for check := false; !check; {
			select {
			case <-s.changed():
				s.wakeStreams()
			case <-ctx.Done():
				return nil
			case <-tick.C:
				check = true
			case done := <-s.reopens:
				s.reopen(ctx)
				close(done)
			case <-s.streamsChanged:
				w.setFollowed(s.Streams() > 0)
			case <-w.errors(): // events were lost; the next look finds the change
			case now := <-w.timer.C:
				if w.onTimer(now) {
					s.wakeStreams()
				}
			case ev, ok := <-w.events():
				if !ok {
					return errors.New("the inotify watch of the datastore ended")
				}
				check = w.onEvent(ev)
			}
		}
	}
}

// reopen opens, reopens or closes the reader, as the datastore's file and this host's role
// demand.
func (s *Source) reopen(ctx context.Context) {
	s.openMu.Lock()
	defer s.openMu.Unlock()
	_, serving := s.cfg.Term()
	r, _, _ := s.current()
	s.mu.Lock()
	bad := s.badReader != nil && s.badReader == s.reader
	s.mu.Unlock()
	switch {
	case s.paused || !serving:
		s.AcceptRewind()
		s.closeReader(errNotServing)
		return
	case r != nil:
		err := r.Current()
		if err == nil && !bad {
			return
		}
		s.cfg.Log.Info("reopening the datastore", "datastore", s.cfg.Datastore.String(), "why", errText(err, "reading failed"))
		s.closeReader(errors.Join(err, errors.New("the datastore is being reopened")))
	}
	r, err := s.cfg.Datastore.Open(ctx)
	if err == nil {
		_, _ = s.checkedMarks(ctx, r) // before new writes hide it; a stream reports the error
	}
	s.noteDamage(err)
	s.setReader(r, err)
	if k, isKine := r.(*kine.Reader); isKine {
		s.stopRepair = s.startRepair(ctx, k)
	}
}

// reopenNow has Run call reopen, and waits for that.
func (s *Source) reopenNow(ctx context.Context) {
	done := make(chan struct{})
	select {
	case s.reopens <- done:
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

var errNotServing = errors.New("this agent is not the master")

// closeReader closes the reader, if there is one. The caller holds openMu.
func (s *Source) closeReader(why error) {
	r, _, _ := s.current()
	s.setReader(nil, why)
	if s.stopRepair != nil {
		s.stopRepair()
		s.stopRepair = nil
	}
	if r == nil {
		return
	}
	if err := r.Close(); err != nil {
		s.cfg.Log.Warn("cannot close the datastore", "datastore", s.cfg.Datastore.String(), "err", err)
	}
}

// Pause closes the datastore and keeps it closed until Resume, so that it can be moved aside
// and restored. Streams end.
func (s *Source) Pause() {
	s.openMu.Lock()
	defer s.openMu.Unlock()
	s.paused = true
	s.closeReader(errNotServing)
}

// Resume ends a Pause. If this host serves, the datastore is opened at the next heartbeat.
func (s *Source) Resume() {
	s.openMu.Lock()
	defer s.openMu.Unlock()
	s.paused = false
}

// errText returns the text of err, or otherwise if err is nil.
func errText(err error, otherwise string) string {
	if err == nil {
		return otherwise
	}
	return err.Error()
}

// setReader replaces the reader, or says why there is none, and wakes the streams.
func (s *Source) setReader(r Reader, why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.reader == r && s.readerErr != nil && why != nil && s.readerErr.Error() == why.Error() {
		return // nothing changed
	}
	if why != nil && why != errNotServing && why != errNotRunning {
		s.cfg.Log.Warn("standbys cannot follow the datastore", "datastore", s.cfg.Datastore.String(), "err", why)
	}
	s.reader, s.badReader, s.readerErr = r, nil, why
	close(s.wake)
	s.wake = make(chan struct{})
}

func (s *Source) wakeStreams() {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.wake)
	s.wake = make(chan struct{})
}

// stop ends the streams and closes the datastore.
func (s *Source) stop() {
	close(s.done)
	s.openMu.Lock()
	defer s.openMu.Unlock()
	s.closeReader(errNotRunning)
}

// current returns the reader, or why there is none, and a channel that is closed when there may
// be something new.
func (s *Source) current() (Reader, <-chan struct{}, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reader, s.wake, s.readerErr
}

// changed returns the channel on which a Reader tells of new rows; nil if the waker finds them.
func (s *Source) changed() <-chan struct{} {
	r, _, _ := s.current()
	if n, ok := r.(notifier); ok {
		return n.Changed()
	}
	return nil
}

// path returns that of kine's database, whose log the waker watches; "" = the Reader tells of changes.
func (s *Source) path() string {
	k, _ := s.cfg.Datastore.(Kine)
	return string(k)
}

// answer answers a query of a comparison. It shares the reader with the streams, which go on
// between its short transactions.
func (s *Source) answer(ctx context.Context, q revlog.Query) (revlog.Reply, error) {
	r, _, why := s.current()
	if r == nil {
		return revlog.Reply{}, why
	}
	reply, err := r.Answer(ctx, q)
	s.noteDamage(err)
	return reply, err
}

// Identity returns the scanner of the files that standbys mirror.
func (s *Source) Identity() *files.Scanner { return s.scanner }

// Streams returns the number of standbys that follow at the moment.
func (s *Source) Streams() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.streams
}

func (s *Source) addStreams(n int) {
	s.mu.Lock()
	s.streams += n
	s.mu.Unlock()
	select {
	case s.streamsChanged <- struct{}{}:
	default: // Run has yet to receive the last one
	}
}

// markBad has a reader reopened that returned an error.
func (s *Source) markBad(r Reader) {
	s.mu.Lock()
	s.badReader = r
	s.mu.Unlock()
}

// ServeHTTP answers GET on the paths above. Every request carries cluster= and term=. The
// status is 409 if they do not match this host's, and 503 with a line of text if there is
// nothing to serve at the moment.
func (s *Source) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet {
		http.Error(w, "only GET", http.StatusMethodNotAllowed)
		return
	}
	q := r.URL.Query()
	if c := q.Get("cluster"); c != s.cfg.Cluster {
		http.Error(w, "this is cluster "+strconv.Quote(s.cfg.Cluster)+", not "+strconv.Quote(c), http.StatusConflict)
		return
	}
	theirs, err := strconv.ParseUint(q.Get("term"), 10, 64)
	if err != nil {
		http.Error(w, "term is missing or not a number", http.StatusBadRequest)
		return
	}
	term, serving := s.cfg.Term()
	switch {
	case !serving:
		http.Error(w, "this agent is not the master", http.StatusServiceUnavailable)
		return
	case theirs > term:
		http.Error(w, "this agent is in term "+strconv.FormatUint(term, 10)+", older than "+strconv.FormatUint(theirs, 10), http.StatusConflict)
		return
	}
	switch r.URL.Path {
	case pathRows:
		after, err := strconv.ParseInt(q.Get("after"), 10, 64)
		if err != nil || after < 0 {
			http.Error(w, "after is missing or not a revision", http.StatusBadRequest)
			return
		}
		s.serveRows(w, r, after)
	case pathHead:
		s.serveHead(w, r)
	case verify.Path:
		s.sums.ServeHTTP(w, r)
	case pathIdentity:
		s.scanner.ServeManifest(w, r)
	case pathFile:
		s.scanner.ServeFile(w, r)
	default:
		http.NotFound(w, r)
	}
}
