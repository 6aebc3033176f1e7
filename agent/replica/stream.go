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
	sendsAnswered  bool // the standby has asked for them; see paramAnswered
	sentAnswered   int64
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
	reader, _, why := s.readerState()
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
	st.sendsAnswered = req.URL.Query().Has(paramAnswered)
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
		// Get the channel before reading, so that a write during the read is not missed.
		_, wake, _ := st.src.readerState()
		more, err := st.sendBatch(ctx)
		if err != nil {
			return err
		}
		if more {
			continue
		}
		delay := st.src.cfg.heartbeatEvery
		// A commit may become visible only a moment after its wake-up, so read again a few times soon after.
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
			recheck = 1 // the waker has already waited for the first delay
		case <-heartbeat.C:
		}
	}
}

// sendHeader sends the first frame, by which the standby checks that this datastore continues its replica. For that the
// header has an anchor: the checksum of the newest row that the standby should have. The anchor is left out if the
// datastore is damaged, because a wrong one would make the standby set its replica aside.
func (st *stream) sendHeader(ctx context.Context) error {
	marks, err := st.src.readMarksAndDetectRewind(ctx, st.reader)
	if err != nil {
		return st.handleReadError(err)
	}
	h := header{version: streamVersion, cluster: st.src.cfg.Cluster, head: marks.Head}
	if h.schema, err = st.reader.Schema(ctx); err != nil {
		return st.handleReadError(err)
	}
	if h.forks, err = st.reader.Forks(ctx); err != nil {
		return st.handleReadError(err)
	}
	st.forks = h.forks
	if !st.src.sendsOnlyNewRows() {
		if h.anchor, h.hasAnchor, err = st.reader.Anchor(ctx, st.sentUpTo); err != nil {
			return st.handleReadError(err)
		}
	}
	if err := st.send(&frame{kind: kindHeader, header: h}); err != nil {
		return err
	}
	return st.control.Flush()
}

// sendBatch reads the next batch of rows that the standby lacks, and sends it. If the standby then has all rows,
// sendBatch also tells it of any new compaction, and ends with a heartbeat, which carries the newest revision and the
// digest of the identity. more means that there is more to read, so that the caller should call again at once.
func (st *stream) sendBatch(ctx context.Context) (more bool, err error) {
	if err := st.reader.CheckStillValid(); err != nil {
		return false, st.handleReadError(err)
	}
	batch, err := st.reader.Batch(ctx, st.sentUpTo)
	if err != nil {
		return false, st.handleReadError(err)
	}
	// The standby is ahead of the datastore, whose file may have been overwritten with an older state. If so, the call
	// below records that, and st.send refuses all further frames.
	if max(batch.Head, batch.Compact) < st.sentUpTo {
		if _, err := st.src.readMarksAndDetectRewind(ctx, st.reader); err != nil {
			return false, st.handleReadError(err)
		}
	}
	if len(batch.Rows) > 0 {
		if err := st.sendAnswered(); err != nil {
			return false, err
		}
		// A compaction mark above sentUpTo tells the standby that rows may be missing between these. It then waits for
		// the list of the rows that the compaction has left (the survivors).
		compact := batch.Compact
		if st.src.sendsOnlyNewRows() && st.continuesWithoutGap(batch.Rows) {
			// No row is missing here, and a damaged datastore may be unable to give that list.
			compact = min(compact, st.sentUpTo)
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
	if compactedAgain, err := st.sendCompaction(ctx, &batch); err != nil || compactedAgain {
		return compactedAgain, err
	}
	st.src.noteSent(batch.Head) // to notice later if the datastore is replaced by an older one
	heartbeat := &frame{kind: kindHeartbeat, head: batch.Head}
	if digest, err := st.src.scanner.Digest(); err != nil {
		heartbeat.err = truncate(err.Error(), maxText)
		heartbeat.reason = files.ReasonOf(err)
	} else {
		heartbeat.identity = digest
	}
	if err := st.send(heartbeat); err != nil {
		return false, err
	}
	return false, st.control.Flush() // sends rows and heartbeat with one system call
}

// sendAnswered tells the standby how far the lasting writes were acknowledged, if that has changed. It precedes rows that
// were read before, so the standby commits it with them.
func (st *stream) sendAnswered() error {
	answered := st.src.answered.Load()
	if !st.sendsAnswered || answered == st.sentAnswered {
		return nil
	}
	st.sentAnswered = answered
	return st.send(&frame{kind: kindAnswered, answered: answered})
}

// sendCompaction has the standby repeat a compaction of the datastore: it sends the list of the rows that are left (the
// survivors), and then the compaction mark. It normally waits until the compaction is over. On a new stream it sends
// them at once, so that the standby checks all of its rows.
//
// batch must have reached the head of the log, so that the standby has all rows up to the mark. compactedAgain means
// that the log was compacted further meanwhile, and that the caller must read again.
func (st *stream) sendCompaction(ctx context.Context, batch *revlog.Batch) (compactedAgain bool, err error) {
	now := time.Now()
	// Note when the mark began to move and when it last moved, to tell below whether the compaction is over.
	if batch.Compact != st.lastCompact {
		if st.lastCompact == st.sentCompact {
			st.pendingSince = now
		}
		st.lastCompact = batch.Compact
		st.quietSince = now
	}
	// A standby that got all rows before they were compacted is consistent without the survivors.
	optional := !st.needsSurvivors && batch.Compact <= st.sentUpTo
	repairs := st.src.repairs.Load() // a repair also deletes rows, without moving the mark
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
		// New rows may overtake the list only if the standby is consistent without it, and has got a list before.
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
			return false, st.handleReadError(err)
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
		return false, st.handleReadError(err)
	}
	if marks.Compact != batch.Compact {
		return true, nil
	}
	if err := st.send(&frame{kind: kindMark, compacts: marks.CompactRows, seq: marks.HighestUsedID}); err != nil {
		return false, err
	}
	st.sentCompact = batch.Compact
	st.needsSurvivors = false
	st.sentRepairs = repairs
	return false, nil
}

// sendRowsDuring runs read in another goroutine, and keeps sending new rows until read returns. read lists the rows
// that a compaction has left, which takes seconds for a large datastore on a small board. Meanwhile API responses may
// be waiting for the standby to confirm the new rows.
func (st *stream) sendRowsDuring(ctx context.Context, read func()) error {
	done := make(chan struct{})
	go func() { defer close(done); read() }()
	defer func() { <-done }()
	for {
		_, wake, _ := st.src.readerState()
		batch, err := st.reader.Batch(ctx, st.sentUpTo)
		if err != nil {
			return st.handleReadError(err)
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

// handleReadError handles an error from reading the datastore, and returns it. It records any damage, and has the
// datastore reopened unless the read failed because the standby hung up.
func (st *stream) handleReadError(err error) error {
	st.src.noteDamage(err)
	if !errors.Is(err, context.Canceled) {
		st.src.markReadFailed(st.reader)
	}
	return err
}

// send writes one frame, stamped with the current term. The frame may stay in a buffer until the next Flush. send
// refuses damaged rows. It sends only error frames once the Source has stopped, the datastore was replaced by an older
// one, or this host is no longer the master.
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
	if err := checkRowValues(f.rows); st.src.noteDamage(err) {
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
