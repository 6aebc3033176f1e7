package replica

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/revlog"
)

// writeTimeout ends a stream if its standby reads nothing for that long.
const writeTimeout = 15 * time.Second

// kine compacts in many small steps. The survivors are listed when the compaction mark has not
// moved for compactQuiet, or after compactMaxWait if it keeps moving.
const (
	compactQuiet   = 500 * time.Millisecond
	compactMaxWait = 10 * time.Second
)

// stream sends the datastore to one standby.
type stream struct {
	src            *Source
	reader         Reader
	w              http.ResponseWriter
	control        *http.ResponseController
	term           uint64
	sendsReasons   bool // the standby has asked for them; see paramReasons
	buf            []byte
	forks          []revlog.Fork
	sentUpTo       int64     // the revision up to which all rows were sent
	sentCompact    int64     // the compaction mark whose survivors were sent; -1 = none yet
	sentRepairs    int64     // the value of Source.repairs when the survivors were sent
	lastCompact    int64     // the compaction mark that was read last; -1 = none yet
	needsSurvivors bool      // rows were sent that leave the replica inconsistent until the survivors follow
	quietSince     time.Time // when lastCompact last changed
	pendingSince   time.Time // when lastCompact first differed from sentCompact
}

var errStreamEnd = errors.New("the master's agent is stopping its replication")

// serveRows streams the rows above the revision after to one standby, until the standby hangs up or an error occurs.
// The error is sent as the last frame.
func (s *Source) serveRows(w http.ResponseWriter, req *http.Request, after int64) {
	reader, _, why := s.current()
	if reader == nil {
		http.Error(w, "no datastore to follow: "+why.Error(), http.StatusServiceUnavailable)
		return
	}
	s.addStreams(1)
	defer s.addStreams(-1)
	st := &stream{
		src:         s,
		reader:      reader,
		w:           w,
		control:     http.NewResponseController(w),
		sentUpTo:    after,
		sentCompact: -1,
		lastCompact: -1,
	}
	st.sendsReasons = req.URL.Query().Has(paramReasons)
	w.Header().Set("Content-Type", "application/octet-stream")
	err := st.run(req.Context())
	if err != nil && req.Context().Err() == nil {
		s.cfg.Log.Info("a standby's stream ended", "remote", req.RemoteAddr, "revision", st.sentUpTo, "err", err)
		// This fails as well if the standby is gone.
		if st.send(&frame{kind: kindError, err: truncate(err.Error(), maxText)}) == nil {
			_ = st.control.Flush()
		}
	}
}

func truncate(s string, n int) string { return s[:min(len(s), n)] }

// run sends the header, and then new rows and a heartbeat whenever the datastore may have changed or the heartbeat
// interval has passed. It returns why the stream ended.
func (st *stream) run(ctx context.Context) error {
	if err := st.sendHeader(ctx); err != nil {
		return err
	}
	heartbeat := time.NewTimer(0)
	defer heartbeat.Stop()
	var recheck int // index of the next delay in recheckAfter
	for {
		_, wake, _ := st.src.current()
		more, err := st.sendBatch(ctx)
		if err != nil {
			return err
		}
		if more {
			continue
		}
		delay := st.src.cfg.heartbeatEvery
		if recheck < len(recheckAfter) {
			delay = min(delay, recheckAfter[recheck])
			recheck++
		}
		heartbeat.Reset(delay)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-st.src.done:
			return errStreamEnd
		case <-wake:
			recheck = 1
		case <-heartbeat.C:
		}
	}
}

// sendHeader sends the first frame, by which the standby checks that this datastore continues its replica. The anchor
// is left out if the datastore is damaged, because a wrong anchor would make the standby set its replica aside.
func (st *stream) sendHeader(ctx context.Context) error {
	marks, err := st.src.readMarksAndDetectRewind(ctx, st.reader)
	if err != nil {
		return st.readFailed(err)
	}
	h := header{version: streamVersion, cluster: st.src.cfg.Cluster, head: marks.Head}
	if h.schema, err = st.reader.Schema(ctx); err != nil {
		return st.readFailed(err)
	}
	if h.forks, err = st.reader.Forks(ctx); err != nil {
		return st.readFailed(err)
	}
	st.forks = h.forks
	if !st.src.sendsOnlyNewRows() {
		if h.anchor, h.hasAnchor, err = st.reader.Anchor(ctx, st.sentUpTo); err != nil {
			return st.readFailed(err)
		}
	}
	if err := st.send(&frame{kind: kindHeader, header: h}); err != nil {
		return err
	}
	return st.control.Flush()
}

// sendBatch reads one batch of new rows and sends it. If that was the last batch, it also sends a pending compaction
// and a heartbeat. more means that the caller should call it again at once.
func (st *stream) sendBatch(ctx context.Context) (more bool, err error) {
	if err := st.reader.Current(); err != nil {
		return false, st.readFailed(err)
	}
	batch, err := st.reader.Batch(ctx, st.sentUpTo)
	if err != nil {
		return false, st.readFailed(err)
	}
	if max(batch.Head, batch.Compact) < st.sentUpTo { // the file may have been overwritten in place
		if _, err := st.src.readMarksAndDetectRewind(ctx, st.reader); err != nil {
			return false, st.readFailed(err)
		}
	}
	if len(batch.Rows) > 0 {
		compact := batch.Compact
		if st.src.sendsOnlyNewRows() && st.continuesWithoutGap(batch.Rows) {
			compact = min(compact, st.sentUpTo) // otherwise the standby would wait for survivors that cannot be listed
		}
		st.needsSurvivors = st.needsSurvivors || compact > st.sentUpTo
		if err := st.send(&frame{kind: kindRows, rows: batch.Rows, compact: compact}); err != nil {
			return false, err
		}
		st.sentUpTo = batch.Rows[len(batch.Rows)-1].ID
	}
	if batch.More {
		return true, st.control.Flush()
	}
	if moved, err := st.sendCompaction(ctx, &batch); err != nil || moved {
		return moved, err
	}
	st.src.noteSent(batch.Head)
	heartbeat := &frame{kind: kindHeartbeat, head: batch.Head}
	if digest, err := st.src.scanner.Digest(); err != nil {
		heartbeat.err = truncate(err.Error(), maxText)
		if st.sendsReasons {
			heartbeat.reason = files.ReasonOf(err)
		}
	} else {
		heartbeat.identity = digest
	}
	if err := st.send(heartbeat); err != nil {
		return false, err
	}
	return false, st.control.Flush() // sends rows and heartbeat with one system call
}

// sendCompaction tells the standby of a compaction: it sends the survivors (the rows that are left), and then the
// compaction mark. It normally waits until the compaction is over. On a new stream it sends them at once, so that the
// standby checks all of its rows. batch must have reached the head of the log, so that the standby has all rows up to
// the mark. markMoved means that the log was compacted further meanwhile, and that the caller must read again.
func (st *stream) sendCompaction(ctx context.Context, batch *revlog.Batch) (markMoved bool, err error) {
	now := time.Now()
	if batch.Compact != st.lastCompact {
		if st.lastCompact == st.sentCompact {
			st.pendingSince = now
		}
		st.lastCompact = batch.Compact
		st.quietSince = now
	}
	// A standby that got all rows before they were compacted is consistent without the survivors.
	optional := !st.needsSurvivors && batch.Compact <= st.sentUpTo
	repairs := st.src.repairs.Load()
	unchanged := st.lastCompact == st.sentCompact && repairs == st.sentRepairs
	if unchanged || (optional && st.src.sendsOnlyNewRows()) {
		return false, nil
	}
	stillCompacting := now.Sub(st.quietSince) < compactQuiet && now.Sub(st.pendingSince) < compactMaxWait
	if st.sentCompact >= 0 && !st.needsSurvivors && stillCompacting {
		return false, nil
	}
	upTo := min(batch.Compact, st.sentUpTo)
	for after := int64(0); after < upTo; {
		var list []revlog.Survivor
		var done bool
		read := func() { list, done, err = st.listSurvivors(ctx, after, upTo, batch.Compact) }
		if st.sentCompact < 0 || st.needsSurvivors || upTo < batch.Compact {
			read()
		} else if err := st.sendRowsDuring(ctx, read); err != nil {
			return false, err
		}
		if errors.Is(err, revlog.ErrCompacted) {
			return true, nil
		}
		if st.src.noteDamage(err) && optional {
			return false, nil
		}
		if err != nil {
			return false, st.readFailed(err)
		}
		listEnd := upTo
		if !done {
			listEnd = list[len(list)-1].ID
		}
		if err := st.send(&frame{
			kind:      kindSurvivors,
			compact:   batch.Compact,
			after:     after,
			upTo:      listEnd,
			survivors: list,
		}); err != nil {
			return false, err
		}
		after = listEnd
	}
	marks, err := st.reader.Marks(ctx)
	if err != nil {
		return false, st.readFailed(err)
	}
	if marks.Compact != batch.Compact {
		return true, nil
	}
	if err := st.send(&frame{kind: kindMark, compacts: marks.Compacts, seq: marks.Seq}); err != nil {
		return false, err
	}
	st.sentCompact = batch.Compact
	st.needsSurvivors = false
	st.sentRepairs = repairs
	return false, nil
}

// sendRowsDuring runs read in another goroutine, and keeps sending new rows until read returns. A small board takes
// seconds to list the survivors of a large datastore, and API responses may be waiting for the standby to confirm those
// rows.
func (st *stream) sendRowsDuring(ctx context.Context, read func()) error {
	done := make(chan struct{})
	go func() { defer close(done); read() }()
	defer func() { <-done }()
	for {
		_, wake, _ := st.src.current()
		batch, err := st.reader.Batch(ctx, st.sentUpTo)
		if err != nil {
			return st.readFailed(err)
		}
		if len(batch.Rows) > 0 && batch.Compact <= st.sentUpTo { // otherwise the caller will find the newer compaction
			if err := errors.Join(st.send(&frame{kind: kindRows, rows: batch.Rows, compact: batch.Compact}), st.control.Flush()); err != nil {
				return err
			}
			st.sentUpTo = batch.Rows[len(batch.Rows)-1].ID
			if batch.More {
				continue
			}
		}
		select {
		case <-done:
			return nil
		case <-wake:
		}
	}
}

// readFailed handles an error from reading the datastore, and returns it. It records any damage, and has the datastore
// reopened unless the read failed because the standby hung up.
func (st *stream) readFailed(err error) error {
	st.src.noteDamage(err)
	if !errors.Is(err, context.Canceled) {
		st.src.markBad(st.reader)
	}
	return err
}

// send writes one frame, stamped with the current term. The frame may stay in a buffer until the next Flush. send
// refuses damaged rows. Once the Source has stopped, the datastore was rewound or this host is no longer the master, it
// sends only error frames.
func (st *stream) send(f *frame) error {
	select {
	case <-st.src.done:
		if f.kind != kindError {
			return errStreamEnd
		}
	default:
	}
	if st.src.Rewound() && f.kind != kindError {
		return errRewound
	}
	if err := checkRows(f.rows); st.src.noteDamage(err) {
		return err
	}
	term, serving := st.src.cfg.Term()
	if !serving && f.kind != kindError {
		return errors.New("this host is not the master any more")
	}
	if term < st.term {
		return fmt.Errorf("the term went back from %d to %d", st.term, term)
	}
	st.term = term
	f.term = term
	// Not every ResponseWriter has deadlines. Without them TCP notices a dead standby.
	_ = st.control.SetWriteDeadline(time.Now().Add(writeTimeout))
	st.buf = appendFrame(st.buf[:0], f)
	if _, err := st.w.Write(st.buf); err != nil {
		return err
	}
	if cap(st.buf) > 4*revlog.MaxBatchBytes {
		st.buf = nil // do not keep the memory of a huge row for the life of the stream
	}
	return nil
}
