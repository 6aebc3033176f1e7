package testcluster

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	replicaBeat    = 200 * time.Millisecond
	replicaTimeout = 2 * time.Second

	pathOnce   = mastership.PathReplica + "all"
	pathStream = mastership.PathReplica + "stream"
)

// testSource sends the whole datastore as a line of JSON. A stream has a line for each beat, which is empty if nothing
// has changed.
type testSource struct {
	h  *Host
	hc host.Config

	awaited  chan struct{} // closed when an answer waits for the stream; guarded by h.Mu
	answered atomic.Int64
}

// awaitBeat returns after a beat, or sooner if an answer waits.
func (s *testSource) awaitBeat(ctx context.Context) error {
	s.h.Mu.Lock()
	if s.awaited == nil {
		s.awaited = make(chan struct{})
	}
	awaited := s.awaited
	s.h.Mu.Unlock()
	wait.ForOr(ctx, replicaBeat, awaited)
	return ctx.Err()
}

func (s *testSource) read(ctx context.Context) (_ DataState, status int) {
	term := s.hc.Cluster.ServedTerm()
	if term == 0 || s.Rewound() || (*testData)(s.h).MissingFile(ctx) != "" {
		return DataState{}, http.StatusServiceUnavailable
	}
	s.h.Mu.Lock()
	defer s.h.Mu.Unlock()
	if s.h.Unreadable {
		return DataState{}, http.StatusInternalServerError
	}
	s.h.sent = s.h.OwnData.Last()
	answered := uint64(s.answered.Load())
	if answered != 0 {
		answered = max(answered, s.h.ungated)
	}
	return DataState{Rows: s.h.OwnData.Rows, Term: term, Lasting: s.h.OwnData.Lasting, Answered: answered}, http.StatusOK
}

func (s *testSource) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	d, status := s.read(r.Context())
	w.WriteHeader(status)
	for sent := (DataState{}); status == http.StatusOK; d, status = s.read(r.Context()) {
		if d.Term == sent.Term && slices.Equal(d.Rows, sent.Rows) {
			io.WriteString(w, "\n")
		} else {
			json.NewEncoder(w).Encode(d)
		}
		sent = d
		if r.URL.Path != pathStream || http.NewResponseController(w).Flush() != nil || s.awaitBeat(r.Context()) != nil {
			return
		}
	}
}

// testFollower keeps what that stream brings.
type testFollower struct {
	h        *Host
	hc       host.Config
	confirms chan struct{}
}

func (f *testFollower) Run(ctx context.Context) error {
	for {
		fetch(ctx, f.hc, pathStream, f.store) // After a failure the replica grows old.
		if Spend(ctx, replicaBeat) != nil {
			return nil
		}
	}
}

func (f *testFollower) store(d DataState) {
	f.h.Mu.Lock()
	defer f.h.Mu.Unlock()
	if f.h.off || f.h.Stale || d.Term < f.h.CopyData.Term {
		return
	}
	if last := f.h.CopyData.Last(); last > 0 && !HasRow(d.Rows, last) {
		f.h.aside = append(f.h.aside, f.h.CopyData)
		f.h.run++
	}
	f.h.CopyData = d
	if f.h.Hangs == nil && f.h.Refuses == nil {
		f.h.Flushed = d
	}
	f.h.Fresh = f.h.World.Now()
	wait.Wake(f.confirms)
}

// fetch passes the master's datastore to take, once for each line of the answer.
func fetch(ctx context.Context, hc host.Config, path string, take func(DataState)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(replicaTimeout, func() { cancel(context.DeadlineExceeded) })
	defer silence.Stop()
	resp, err := hc.Cluster.Follow(ctx, path)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	var d DataState
	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		if len(lines.Bytes()) > 0 {
			d = DataState{} // take may have kept the rows.
			if err := json.Unmarshal(lines.Bytes(), &d); err != nil {
				return err
			}
		}
		take(d)
		silence.Reset(replicaTimeout)
	}
	return lines.Err()
}

func (f *testFollower) Position() replica.Position {
	f.h.Mu.Lock()
	defer f.h.Mu.Unlock()
	rev := int64(f.h.CopyData.Last())
	p := replica.Position{Revision: rev, HeadRevision: rev, FreshAt: f.h.Fresh, Complete: len(f.h.CopyData.Rows) > 0, Term: f.h.CopyData.Term, Run: f.h.run}
	p.Lasting, p.Answered = int64(f.h.CopyData.Lasting), int64(f.h.CopyData.Answered)
	if f.h.Fresh > 0 {
		p.Confirmed = rev
		p.Stored = int64(f.h.Flushed.Last())
	}
	return p
}

func (f *testFollower) Confirms() <-chan struct{} { return f.confirms }

func (s *testSource) SetAnswered(revision int64) { s.answered.Store(revision) }

func (*testSource) IsLasting(int64) bool { return true }

func (s *testSource) Flush(context.Context) error {
	d := (*testData)(s.h)
	d.awaitDisk()
	data := s.h.Data()
	if err := d.TryWrite(context.Background()); err != nil {
		return err
	}
	s.h.Set(func() { s.h.Flushed = data })
	return nil
}

func (s *testSource) Revision(context.Context) (head, lasting int64, err error) {
	s.h.Mu.Lock()
	defer s.h.Mu.Unlock()
	if s.h.off {
		return 0, 0, ErrOff
	}
	if s.h.Unreadable {
		return 0, 0, errors.New("disk I/O error")
	}
	if s.awaited != nil {
		close(s.awaited)
		s.awaited = nil
	}
	return int64(s.h.OwnData.Last()), int64(min(s.h.OwnData.Lasting, s.h.OwnData.Last())), nil
}
