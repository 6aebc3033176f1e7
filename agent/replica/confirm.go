package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"
)

// A stream can stall and still look healthy: the master's reader may be stuck in an old state of the database, and keep
// sending heartbeats that claim that there are no newer rows. So a standby also asks for the master's newest revision
// on a second connection, and the master reads that revision with a new database handle. The API server renews its own
// Leases at least every ten seconds, so the revision always advances. A replica counts as fresh only if it has reached
// this revision. If it does not reach the revision, and no other frames are applied either, the stream has stalled.

// headReply answers pathHead.
type headReply struct {
	Head int64 `json:"head"`
}

// serveHead answers with the newest revision.
func (s *Source) serveHead(w http.ResponseWriter, r *http.Request) {
	head, err := s.readHead(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(headReply{head}) // fails only if the client hung up
}

// readHead reads the datastore's newest revision with a new database handle, because the reader that the streams share
// may be stuck in an old state. It falls back on the shared reader if the new handle runs into damage.
func (s *Source) readHead(ctx context.Context) (int64, error) {
	// While the datastore is moved or restored, nothing may have it open.
	s.openMu.Lock()
	defer s.openMu.Unlock()
	if s.paused {
		return 0, errNotServing
	}
	head, err := s.cfg.Datastore.Head(ctx)
	if r, _, _ := s.readerState(); s.noteDamage(err) && r != nil {
		return r.Head(ctx) // like kine, the open reader may still work from the pages in its cache
	}
	return head, err
}

// headConfirmation holds the newest revision that the master has reported outside the stream.
type headConfirmation struct {
	mu         sync.Mutex
	head       int64
	receivedAt time.Duration // when head arrived, on the follower's clock; 0 = never
	lastErr    string        // why the last request failed
}

// confirmsFresh reports whether a replica that ends at revision may count as up to date: the master must have told its
// newest revision at most maxAge ago, and the replica must have reached that revision. why is set only if the answer is
// too old because requests fail.
func (c *headConfirmation) confirmsFresh(now time.Duration, revision int64, maxAge time.Duration) (ok bool, why string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.receivedAt == 0 || now-c.receivedAt > maxAge {
		if c.lastErr == "" {
			return false, ""
		}
		return false, "the master does not confirm its newest revision: " + c.lastErr
	}
	return revision >= c.head, ""
}

// record stores the result of a request for the master's newest revision. After a failure the previous answer stays.
func (c *headConfirmation) record(now time.Duration, head int64, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.lastErr = err.Error()
		return
	}
	c.head = head
	c.receivedAt = now
	c.lastErr = ""
}

// reset forgets the answers of an earlier master.
func (c *headConfirmation) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.head = 0
	c.receivedAt = 0
	c.lastErr = ""
}

// confirmHead periodically asks the master for its newest revision, until ctx ends with the stream. If the answers show
// that the stream has stalled, it sends the reason to failed and returns.
func (f *Follower) confirmHead(ctx context.Context, failed chan<- error) {
	ticker := time.NewTicker(f.cfg.confirmEvery)
	defer ticker.Stop()
	var stall stallWatch
	for {
		head, err := f.fetchHead(ctx)
		if ctx.Err() != nil {
			return
		}
		now := f.cfg.Clock()
		f.masterHead.record(now, head, err)
		if err == nil {
			// While the replica is being written, this host's own slow disk may explain the lack of progress.
			if why := stall.check(now, head, f.Position().Revision, f.framesApplied.Load(), f.cfg.stallAfter); why != "" && !f.writing.Load() {
				f.tracker.update(func(t *tracker) { t.stallErr = why })
				failed <- errors.New("the stream broke: " + why)
				return
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// fetchHead asks the master for its newest revision, in a request of its own.
func (f *Follower) fetchHead(ctx context.Context) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, f.cfg.stallAfter)
	defer cancel()
	resp, err := f.cfg.Get(ctx, pathHead+"?"+f.commonParams().Encode())
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	switch {
	case resp.StatusCode != http.StatusOK:
		return 0, fmt.Errorf("%s (%s)", body, resp.Status)
	case err != nil:
		return 0, err
	}
	var reply headReply
	if err := json.Unmarshal(body, &reply); err != nil || reply.Head < 0 {
		return 0, fmt.Errorf("malformed answer %.40q", body)
	}
	return reply.Head, nil
}

// stallWatch remembers a revision of the master that the replica has not reached yet, and since when.
type stallWatch struct {
	head    int64 // 0 = none
	since   time.Duration
	applied uint64
}

// check compares the master's head with the replica's revision, and returns why the stream has stalled, or "". The
// stream has stalled if, for the duration of limit, the replica has not reached a revision that the master had, and the
// count of applied frames has not changed.
func (w *stallWatch) check(now time.Duration, head, revision int64, applied uint64, limit time.Duration) string {
	switch {
	case w.head != 0 && revision < w.head && applied == w.applied: // no progress towards the remembered revision
		if now-w.since >= limit {
			return fmt.Sprintf("the stream has stalled: the master had revision %d %v ago, the replica has %d", w.head, (now - w.since).Round(time.Second), revision)
		}
	case revision < head: // behind: start the clock for this head
		*w = stallWatch{head: head, since: now, applied: applied}
	default: // caught up
		*w = stallWatch{}
	}
	return ""
}
