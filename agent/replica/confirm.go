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

// A stream can stall and look healthy: the master's reader may be stuck in an old state of the
// database, and keep sending heartbeats that say that this is everything. So a standby also asks
// the master for its newest revision on a second connection, and the master reads it with a new
// database handle. The API server renews its own leases at least every ten seconds, so there is
// always something to compare. A copy counts as fresh only if it has this revision. If the copy
// does not reach it, and nothing else arrives either, the stream has stalled.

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

func (s *Source) readHead(ctx context.Context) (int64, error) {
	// While the datastore is moved or restored, nothing may have it open.
	s.openMu.Lock()
	defer s.openMu.Unlock()
	if s.paused {
		return 0, errNotServing
	}
	head, err := s.cfg.Datastore.Head(ctx)
	if r, _, _ := s.current(); s.noteDamage(err) && r != nil {
		return r.Head(ctx) // like kine, it may go on with the pages that it has in memory
	}
	return head, err
}

// confirmation holds the newest revision that the master told outside the stream.
type confirmation struct {
	mu      sync.Mutex
	head    int64
	at      time.Duration // when, on the follower's clock; 0 = never
	lastErr string        // why the last request failed
}

// allows reports whether a copy that ends at revision may count as fresh. If not, why tells the
// reason; it is empty if the copy is merely a moment behind.
func (c *confirmation) allows(now time.Duration, revision int64, within time.Duration) (ok bool, why string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.at == 0 || now-c.at > within {
		if c.lastErr == "" {
			return false, ""
		}
		return false, "the master does not confirm its newest revision: " + c.lastErr
	}
	return revision >= c.head, ""
}

// reset forgets the answers of an earlier master.
func (c *confirmation) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.head, c.at, c.lastErr = 0, 0, ""
}

// confirmHead asks the master for its newest revision until ctx ends, which it does with the
// stream. If the stream has stalled, it sends the reason to failed.
func (f *Follower) confirmHead(ctx context.Context, failed chan<- error) {
	t := time.NewTicker(f.cfg.confirmEvery)
	defer t.Stop()
	var stall stallWatch
	for {
		head, err := f.fetchHead(ctx)
		if ctx.Err() != nil {
			return
		}
		now := f.cfg.Clock()
		c := &f.confirmed
		c.mu.Lock()
		if err == nil {
			c.head, c.at, c.lastErr = head, now, ""
		} else {
			c.lastErr = err.Error()
		}
		c.mu.Unlock()
		if err == nil {
			if why := stall.check(now, head, f.Position().Revision, f.applied.Load(), f.cfg.stallAfter); why != "" && !f.busy.Load() {
				f.tracker.update(func(t *tracker) { t.stallErr = why })
				failed <- errors.New("the stream broke: " + why)
				return
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
	}
}

func (f *Follower) fetchHead(ctx context.Context) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, f.cfg.stallAfter)
	defer cancel()
	resp, err := f.cfg.Get(ctx, pathHead+"?"+f.query().Encode())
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
	var r headReply
	if err := json.Unmarshal(body, &r); err != nil || r.Head < 0 {
		return 0, fmt.Errorf("malformed answer %.40q", body)
	}
	return r.Head, nil
}

// stallWatch remembers a revision that the copy has not reached yet.
type stallWatch struct {
	head    int64 // 0 = none
	since   time.Duration
	applied uint64
}

// check returns why the stream has stalled, "" if it has not. A stream has stalled if, for the
// time after, the copy did not reach a revision that the master had, and nothing was applied.
func (w *stallWatch) check(now time.Duration, head, revision int64, applied uint64, after time.Duration) string {
	switch {
	case w.head != 0 && revision < w.head && applied == w.applied:
		if now-w.since >= after {
			return fmt.Sprintf("the stream has stalled: the master had revision %d %v ago, the replica has %d", w.head, (now - w.since).Round(time.Second), revision)
		}
	case revision < head:
		*w = stallWatch{head, now, applied}
	default:
		*w = stallWatch{}
	}
	return ""
}
