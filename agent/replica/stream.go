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
	src          *Source
	r            Reader
	w            http.ResponseWriter
	rc           *http.ResponseController
	term         uint64
	sendsReasons bool // the standby has asked for them; see paramReasons
	buf          []byte
	forks        []revlog.Fork
	pos          int64     // the standby has everything up to here
	sentCompact  int64     // compact revision whose survivors were sent; -1 = none yet
	sentRepairs  int64     // Source.repairs when they were sent
	lastCompact  int64     // compact revision last read; -1 = none yet
	torn         bool      // rows were sent that the standby can use only with the survivors
	quietSince   time.Time // when lastCompact last changed
	pendingSince time.Time // when lastCompact first differed from sentCompact
}

var errStreamEnd = errors.New("the master's agent is stopping its replication")

func (s *Source) serveRows(w http.ResponseWriter, req *http.Request, after int64) {
	r, _, why := s.current()
	if r == nil {
		http.Error(w, "no datastore to follow: "+why.Error(), http.StatusServiceUnavailable)
		return
	}
	s.addStreams(1)
	defer s.addStreams(-1)
	st := &stream{src: s, r: r, w: w, rc: http.NewResponseController(w), pos: after, sentCompact: -1, lastCompact: -1}
	st.sendsReasons = req.URL.Query().Has(paramReasons)
	w.Header().Set("Content-Type", "application/octet-stream")
	err := st.run(req.Context())
	if err != nil && req.Context().Err() == nil {
		s.cfg.Log.Info("a standby's stream ended", "remote", req.RemoteAddr, "revision", st.pos, "err", err)
		// The standby may be gone, and then this fails as well.
		if st.send(&frame{kind: kindError, err: truncate(err.Error(), maxText)}) == nil {
			_ = st.rc.Flush()
		}
	}
}

func truncate(s string, n int) string { return s[:min(len(s), n)] }

func (st *stream) run(ctx context.Context) error {
	if err := st.sendHeader(ctx); err != nil {
		return err
	}
	beat := time.NewTimer(0)
	defer beat.Stop()
	var look int // next of recheckAfter
	for {
		_, wake, _ := st.src.current()
		more, err := st.step(ctx)
		if err != nil {
			return err
		}
		if more {
			continue
		}
		next := st.src.cfg.beat
		if look < len(recheckAfter) {
			next = min(next, recheckAfter[look])
			look++
		}
		beat.Reset(next)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-st.src.done:
			return errStreamEnd
		case <-wake:
			look = 1
		case <-beat.C:
		}
	}
}

func (st *stream) sendHeader(ctx context.Context) error {
	m, err := st.src.checkedMarks(ctx, st.r)
	if err != nil {
		return st.readFailed(err)
	}
	h := header{version: version, cluster: st.src.cfg.Cluster, head: m.Head}
	if h.schema, err = st.r.Schema(ctx); err != nil {
		return st.readFailed(err)
	}
	if h.forks, err = st.r.Forks(ctx); err != nil {
		return st.readFailed(err)
	}
	st.forks = h.forks
	if !st.src.onlyAppends() {
		if h.anchor, h.hasAnchor, err = st.r.Anchor(ctx, st.pos); err != nil {
			return st.readFailed(err)
		}
	}
	if err := st.send(&frame{kind: kindHeader, header: h}); err != nil {
		return err
	}
	return st.rc.Flush()
}

// step sends what one read of the datastore finds. more means that there is more to read at
// once.
func (st *stream) step(ctx context.Context) (more bool, err error) {
	if err := st.r.Current(); err != nil {
		return false, st.readFailed(err)
	}
	b, err := st.r.Batch(ctx, st.pos)
	if err != nil {
		return false, st.readFailed(err)
	}
	if max(b.Head, b.Compact) < st.pos { // the file may have been overwritten in place
		if _, err := st.src.checkedMarks(ctx, st.r); err != nil {
			return false, st.readFailed(err)
		}
	}
	if len(b.Rows) > 0 {
		compact := b.Compact
		if st.src.onlyAppends() && st.continues(b.Rows) {
			compact = min(compact, st.pos) // or the standby would wait for survivors that cannot be listed
		}
		st.torn = st.torn || compact > st.pos
		if err := st.send(&frame{kind: kindRows, rows: b.Rows, compact: compact}); err != nil {
			return false, err
		}
		st.pos = b.Rows[len(b.Rows)-1].ID
	}
	if b.More {
		return true, st.rc.Flush()
	}
	if moved, err := st.sendCompaction(ctx, &b); err != nil || moved {
		return moved, err
	}
	st.src.noteSent(b.Head)
	f := &frame{kind: kindBeat, head: b.Head}
	if digest, err := st.src.scanner.Digest(); err != nil {
		f.err = truncate(err.Error(), maxText)
		if st.sendsReasons {
			f.reason = files.ReasonOf(err)
		}
	} else {
		f.identity = digest
	}
	if err := st.send(f); err != nil {
		return false, err
	}
	return false, st.rc.Flush() // sends rows and heartbeat with one system call
}

// sendCompaction lists the rows that survived a compaction, once the compaction is over. On a
// new stream it lists them at once, so that the standby compares all that it has. The standby
// has everything up to the compaction mark by now, because the batch before reached the head of
// the log. moved means that the log was compacted further meanwhile.
func (st *stream) sendCompaction(ctx context.Context, b *revlog.Batch) (moved bool, err error) {
	now := time.Now()
	if b.Compact != st.lastCompact {
		if st.lastCompact == st.sentCompact {
			st.pendingSince = now
		}
		st.lastCompact, st.quietSince = b.Compact, now
	}
	optional := !st.torn && b.Compact <= st.pos
	repairs := st.src.repairs.Load()
	unchanged := st.lastCompact == st.sentCompact && repairs == st.sentRepairs
	if unchanged || optional && st.src.onlyAppends() {
		return false, nil
	}
	if st.sentCompact >= 0 && !st.torn && now.Sub(st.quietSince) < compactQuiet && now.Sub(st.pendingSince) < compactMaxWait {
		return false, nil
	}
	for after, upTo := int64(0), min(b.Compact, st.pos); after < upTo; {
		var list []revlog.Survivor
		var done bool
		read := func() { list, done, err = st.survivors(ctx, after, upTo, b.Compact) }
		if st.sentCompact < 0 || st.torn || upTo < b.Compact {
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
		to := upTo
		if !done {
			to = list[len(list)-1].ID
		}
		if err := st.send(&frame{kind: kindSurvivors, compact: b.Compact, after: after, upTo: to, survivors: list}); err != nil {
			return false, err
		}
		after = to
	}
	m, err := st.r.Marks(ctx)
	if err != nil {
		return false, st.readFailed(err)
	}
	if m.Compact != b.Compact {
		return true, nil
	}
	if err := st.send(&frame{kind: kindMark, compacts: m.Compacts, seq: m.Seq}); err != nil {
		return false, err
	}
	st.sentCompact, st.torn = b.Compact, false
	st.sentRepairs = repairs
	return false, nil
}

// sendRowsDuring goes on sending new rows while read runs. A board takes seconds to list the survivors of a large
// datastore, and answers of the API may wait for these rows.
func (st *stream) sendRowsDuring(ctx context.Context, read func()) error {
	done := make(chan struct{})
	go func() { defer close(done); read() }()
	defer func() { <-done }()
	for {
		_, wake, _ := st.src.current()
		b, err := st.r.Batch(ctx, st.pos)
		if err != nil {
			return st.readFailed(err)
		}
		if len(b.Rows) > 0 && b.Compact <= st.pos { // else the caller finds another compaction
			if err := errors.Join(st.send(&frame{kind: kindRows, rows: b.Rows, compact: b.Compact}), st.rc.Flush()); err != nil {
				return err
			}
			if st.pos = b.Rows[len(b.Rows)-1].ID; b.More {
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

// readFailed has the datastore reopened, unless the read failed because the standby hung up.
func (st *stream) readFailed(err error) error {
	st.src.noteDamage(err)
	if !errors.Is(err, context.Canceled) {
		st.src.markBad(st.r)
	}
	return err
}

// send writes one frame with the present term. The frame may stay in a buffer until the next
// Flush.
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
	st.term, f.term = term, term
	// Not every ResponseWriter has deadlines. Without them TCP notices a dead standby.
	_ = st.rc.SetWriteDeadline(time.Now().Add(writeTimeout))
	st.buf = appendFrame(st.buf[:0], f)
	if _, err := st.w.Write(st.buf); err != nil {
		return err
	}
	if cap(st.buf) > 4*revlog.MaxBatchBytes {
		st.buf = nil // a huge row must not hold its memory for ever
	}
	return nil
}
