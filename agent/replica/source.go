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
	// Path is the path of kine's SQLite file, or "" if Datastore is set.
	Path      string
	Datastore Datastore // nil: Kine(Path)
	// Cluster is the name of the cluster. Standbys of another one are refused.
	Cluster string
	// Term returns the term that this host holds, and whether it serves standbys. A master whose control plane has died
	// still serves until it releases the term, so that the standbys can fetch its last rows. While the host does not
	// serve, the datastore is closed. For promotions, see [Source.Pause].
	Term func() (term uint64, serving bool)
	// Identity lists the files and directories that make up the identity.
	Identity []string
	// MayMiss lists the paths of Identity that may be absent. Needed lists files below Identity that must exist.
	MayMiss, Needed []string
	More            func() []string // see [files.Spec]
	Log             *slog.Logger
	// Poll makes the Source poll instead of using inotify, for which a simulated clock cannot wait.
	Poll bool
	// FlushMarker is a file on a tmpfs, see [kine.Flusher].
	FlushMarker string

	// heartbeatEvery is the interval of the heartbeats on an idle stream, and of the checks of the datastore when
	// inotify reports nothing. 0 means 1 s. Tests set it lower.
	heartbeatEvery time.Duration
}

// Source serves the master's state to standbys.
type Source struct {
	cfg     SourceConfig
	scanner *files.Scanner
	sums    *verify.Handler

	flusher      kine.Flusher
	scan         lastingScan
	answered     atomic.Int64 // see SetAnswered
	lastHead     atomic.Int64 // the head that Revision last returned
	highestSent  atomic.Int64 // the highest revision sent since this host began to serve
	repairs      atomic.Int64 // counts the repairs that have deleted rows, and so changed the survivors
	repairErr    atomic.Pointer[error]
	rewound      atomic.Bool
	damaged      atomic.Bool // see SetDamaged
	recentDamage atomic.Pointer[Damage]

	openMu     sync.Mutex // held while the reader is opened or closed
	paused     bool       // guarded by openMu
	stopRepair func()     // guarded by openMu; nil = no repair was started on this reader

	mu             sync.Mutex
	reader         Reader
	failedReader   Reader        // a reader that returned an error and must be reopened
	readerErr      error         // why there is no reader
	wake           chan struct{} // closed when there may be new rows or another reader
	done           chan struct{} // closed when Run ends
	streams        int
	reopens        chan chan struct{} // see reopenNow
	streamsChanged chan struct{}      // receives when streams changed; capacity 1
}

// NewSource returns a source; [Source.Run] starts it.
func NewSource(cfg SourceConfig) *Source {
	if cfg.heartbeatEvery <= 0 {
		cfg.heartbeatEvery = time.Second
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Datastore == nil {
		cfg.Datastore = Kine(cfg.Path)
	}
	identity := files.Spec{Roots: cfg.Identity, MayMiss: cfg.MayMiss, Needed: cfg.Needed, More: cfg.More}
	s := &Source{
		cfg:            cfg,
		scanner:        files.NewScanner(identity, 2*cfg.heartbeatEvery),
		readerErr:      errNotRunning,
		wake:           make(chan struct{}),
		done:           make(chan struct{}),
		reopens:        make(chan chan struct{}),
		streamsChanged: make(chan struct{}, 1),
	}
	s.flusher.Path = s.kinePath()
	s.flusher.Marker = cfg.FlushMarker
	s.sums = verify.NewHandler(s.answerQuery)
	return s
}

var errNotRunning = errors.New("the agent's replication source is not running")

// Run keeps the datastore open, reopens it when it is replaced, and wakes the streams when it
// changes. It returns nil when ctx ends, and the streams end with it. Call it once.
func (s *Source) Run(ctx context.Context) error {
	defer s.stop()
	scanCtx, stopScan := context.WithCancel(ctx)
	var scanning sync.WaitGroup
	if !s.cfg.Poll {
		scanning.Go(func() { _ = s.scanner.Run(scanCtx) })
	}
	defer scanning.Wait()
	defer stopScan()
	// The waker notices writes to kine's database. An etcd reader announces them itself, see readerChanged.
	waker, err := newWaker(s.kinePath(), s.cfg.Poll)
	if err != nil { // out of inotify instances
		s.cfg.Log.Warn("inotify is not available; the datastore's log is checked 100 times a second instead", "err", err)
	}
	defer waker.close()
	tick := time.NewTicker(s.cfg.heartbeatEvery)
	defer tick.Stop()
	for {
		s.reopen(ctx)
		waker.setFollowed(s.Streams() > 0)
		for mustReopen := false; !mustReopen; {
			select {
			case <-s.readerChanged():
				s.wakeStreams()
			case <-ctx.Done():
				return nil
			case <-tick.C:
				mustReopen = true // reopen keeps a reader that is still good
			case done := <-s.reopens:
				s.reopen(ctx)
				close(done)
			case <-s.streamsChanged:
				waker.setFollowed(s.Streams() > 0)
			case <-waker.errors(): // events were lost; the next periodic read finds the change
			case now := <-waker.timer.C:
				if waker.onTimer(now) {
					s.wakeStreams()
				}
			case ev, ok := <-waker.events():
				if !ok {
					return errors.New("the inotify watch of the datastore ended")
				}
				mustReopen = waker.onEvent(ev)
			}
		}
	}
}

// reopen brings the reader in line with this host's role and the datastore's file. It closes the reader if this host is
// paused or does not serve. Otherwise it opens a new reader if there is none, if a read has failed, or if the datastore
// was replaced.
func (s *Source) reopen(ctx context.Context) {
	s.openMu.Lock()
	defer s.openMu.Unlock()
	_, serving := s.cfg.Term()
	reader, _, _ := s.readerState()
	s.mu.Lock()
	readFailed := s.failedReader != nil && s.failedReader == s.reader
	s.mu.Unlock()
	switch {
	case s.paused || !serving:
		s.AcceptRewind() // forget what was sent: the next term may begin with another datastore
		s.closeReader(errNotServing)
		return
	case reader != nil:
		err := reader.CheckStillValid()
		if err == nil && !readFailed {
			return
		}
		s.cfg.Log.Info("reopening the datastore", "datastore", s.cfg.Datastore.String(), "why", errText(err, "reading failed"))
		s.closeReader(errors.Join(err, errors.New("the datastore is being reopened")))
	}
	reader, err := s.cfg.Datastore.Open(ctx)
	if err == nil {
		// Find out now whether the datastore was replaced by an older one, before new writes hide that. A stream
		// reports any error of this read.
		_, _ = s.readMarksAndDetectRewind(ctx, reader)
	}
	s.noteDamage(err)
	s.setReader(reader, err)
	if kineReader, isKine := reader.(*kine.Reader); isKine {
		s.stopRepair = s.startRepair(ctx, kineReader)
	}
}

// reopenNow makes Run's goroutine call reopen, and waits until that call has returned or ctx ends.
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

// closeReader stops the repair and closes the reader, if there is one. Standbys are refused with why from then on. The
// caller holds openMu.
func (s *Source) closeReader(why error) {
	reader, _, _ := s.readerState()
	s.setReader(nil, why)
	s.flusher.Close()
	if s.stopRepair != nil {
		s.stopRepair()
		s.stopRepair = nil
	}
	if reader == nil {
		return
	}
	if err := reader.Close(); err != nil {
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

// errText returns the text of err, or fallback if err is nil.
func errText(err error, fallback string) string {
	if err == nil {
		return fallback
	}
	return err.Error()
}

// setReader replaces the reader and wakes the streams. If r is nil, why tells why there is no reader. A repeated error
// is ignored, so that it is logged only once.
func (s *Source) setReader(r Reader, why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.reader == r && s.readerErr != nil && why != nil && s.readerErr.Error() == why.Error() {
		return // nothing changed
	}
	if why != nil && why != errNotServing && why != errNotRunning {
		s.cfg.Log.Warn("standbys cannot follow the datastore", "datastore", s.cfg.Datastore.String(), "err", why)
	}
	s.reader = r
	s.failedReader = nil
	s.readerErr = why
	close(s.wake)
	s.wake = make(chan struct{})
}

// wakeStreams makes all streams look for new rows.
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

// readerState returns the reader, a channel that is closed when there may be new rows or another reader, and the reason
// why the reader is nil, if it is.
func (s *Source) readerState() (Reader, <-chan struct{}, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reader, s.wake, s.readerErr
}

// readerChanged returns the channel on which the reader announces new rows. It returns nil for a reader that cannot do
// so; the waker then detects the new rows.
func (s *Source) readerChanged() <-chan struct{} {
	r, _, _ := s.readerState()
	if n, ok := r.(notifier); ok {
		return n.Changed()
	}
	return nil
}

// kinePath returns the path of kine's database, or "" if the datastore is not kine's.
func (s *Source) kinePath() string {
	database, _ := s.cfg.Datastore.(Kine)
	return string(database)
}

// answerQuery answers a standby's query for checksums of the datastore. It shares the reader with the streams, which
// continue between its short transactions.
func (s *Source) answerQuery(ctx context.Context, q revlog.Query) (revlog.Reply, error) {
	r, _, why := s.readerState()
	if r == nil {
		return revlog.Reply{}, why
	}
	reply, err := r.AnswerChecksumQuery(ctx, q)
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

// addStreams adds n to the number of open streams, and tells Run, which watches the datastore only while there are any.
func (s *Source) addStreams(n int) {
	s.mu.Lock()
	s.streams += n
	s.mu.Unlock()
	select {
	case s.streamsChanged <- struct{}{}:
	default: // Run has not received the previous signal yet
	}
}

// markReadFailed notes that a read from r has failed, so that Run reopens the datastore.
func (s *Source) markReadFailed(r Reader) {
	s.mu.Lock()
	s.failedReader = r
	s.mu.Unlock()
}

// ServeHTTP answers a standby's GET for the stream of rows, the newest revision, checksums or the identity. Every
// request has the parameters cluster and term. The status is 409 if the cluster is another one or the standby knows a
// newer term, and 503 with a line of text if there is nothing to serve at the moment.
func (s *Source) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet {
		http.Error(w, "only GET", http.StatusMethodNotAllowed)
		return
	}
	query := r.URL.Query()
	if cluster := query.Get("cluster"); cluster != s.cfg.Cluster {
		http.Error(w, "this is cluster "+strconv.Quote(s.cfg.Cluster)+", not "+strconv.Quote(cluster), http.StatusConflict)
		return
	}
	standbyTerm, err := strconv.ParseUint(query.Get("term"), 10, 64)
	if err != nil {
		http.Error(w, "term is missing or not a number", http.StatusBadRequest)
		return
	}
	term, serving := s.cfg.Term()
	switch {
	case !serving:
		http.Error(w, "this agent is not the master", http.StatusServiceUnavailable)
		return
	case standbyTerm > term:
		http.Error(w, "this agent is in term "+strconv.FormatUint(term, 10)+", older than "+strconv.FormatUint(standbyTerm, 10), http.StatusConflict)
		return
	}
	switch r.URL.Path {
	case pathRows:
		after, err := strconv.ParseInt(query.Get("after"), 10, 64)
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
