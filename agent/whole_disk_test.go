package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/util/wait"
)

// testData is the disk of a host as a promotion uses it.
type testData testHost

func (d *testData) Verify(context.Context) error { return nil }

func (d *testData) Aside(context.Context, uint64) error { return nil }

func (d *testData) CopyTerm(context.Context) (uint64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.copy.Term, nil
}

func (d *testData) Own(context.Context) (takeover.OwnData, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return takeover.OwnData{Exists: len(d.own.Rows) > 0, InstalledBy: d.installed, ContentTerm: d.own.Term}, nil
}

// awaitDisk returns when the disk answers.
func (d *testData) awaitDisk() {
	d.mu.Lock()
	disk := d.disk
	d.mu.Unlock()
	if disk != nil {
		<-disk
	}
}

func (d *testData) Install(_ context.Context, term uint64) (string, error) {
	d.awaitDisk()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.off {
		return "", errOff
	}
	d.aside = append(d.aside, d.own)
	d.own, d.copy, d.installed = d.copy, dataState{}, term // it moves
	if d.cut != nil {
		close(d.cut)
		d.cut, d.off = nil, true
		return "", errOff
	}
	return "", nil
}

func (d *testData) Bump(_ context.Context, term, from uint64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.off {
		return errOff
	}
	if d.bumpErr != nil {
		return d.bumpErr
	}
	d.forks = append(d.forks, revlog.Fork{Term: term, From: int64(d.own.last())})
	d.own = dataState{Rows: append(slices.Clip(d.own.Rows), d.own.last()+1_000_000*max(1, term-from)), Term: term}
	return nil
}

func (d *testData) Begin(context.Context, uint64, bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.begun = true
	return nil
}

func (d *testData) End(context.Context) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.begun = false
	return nil
}

func (d *testData) OwnRevision(context.Context) (uint64, error) {
	d.awaitDisk()
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.own.last(), nil
}

func (d *testData) Missing(context.Context) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.deleted {
		return "state.db"
	}
	return ""
}

// testSource gives the whole datastore away with each answer.
type testSource struct {
	h  *testHost
	hc host.Config
}

func (s *testSource) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	term := s.hc.Cluster.ServedTerm()
	if term == 0 || s.Rewound() || (*testData)(s.h).Missing(r.Context()) != "" {
		http.Error(w, "not the master", http.StatusServiceUnavailable)
		return
	}
	s.h.mu.Lock()
	if s.h.unreadable {
		s.h.mu.Unlock()
		http.Error(w, "disk I/O error", http.StatusInternalServerError)
		return
	}
	d := dataState{Rows: s.h.own.Rows, Term: term}
	s.h.sent = d.last()
	s.h.mu.Unlock()
	json.NewEncoder(w).Encode(d)
}

// testFollower asks for it five times a second.
type testFollower struct {
	h        *testHost
	hc       host.Config
	confirms chan struct{}
}

func (f *testFollower) Run(ctx context.Context) error {
	for {
		asked := f.h.w.now()
		d, err := f.get(ctx)
		f.h.mu.Lock()
		if err == nil && !f.h.off && !f.h.stale && d.Term >= f.h.copy.Term {
			if last := f.h.copy.last(); last > 0 && !hasRow(d.Rows, last) {
				f.h.aside = append(f.h.aside, f.h.copy)
				f.h.run++
			}
			f.h.copy, f.h.fresh = d, asked
			wait.Wake(f.confirms)
		}
		f.h.mu.Unlock()
		if spend(ctx, 200*time.Millisecond) != nil {
			return nil
		}
	}
}

func (f *testFollower) get(ctx context.Context) (d dataState, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	resp, err := f.hc.Cluster.Follow(ctx, mastership.PathReplica+"all")
	if err != nil {
		return d, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return d, fmt.Errorf("%s", resp.Status)
	}
	return d, json.NewDecoder(resp.Body).Decode(&d)
}

func (f *testFollower) Position() replica.Position {
	f.h.mu.Lock()
	defer f.h.mu.Unlock()
	rev := int64(f.h.copy.last())
	p := replica.Position{Revision: rev, HeadRevision: rev, FreshAt: f.h.fresh, Complete: len(f.h.copy.Rows) > 0, Term: f.h.copy.Term, Run: f.h.run}
	if f.h.fresh > 0 {
		p.Confirmed = rev
	}
	return p
}

func (f *testFollower) Confirms() <-chan struct{} { return f.confirms }

func (s *testSource) Revision(context.Context) (int64, error) {
	s.h.mu.Lock()
	defer s.h.mu.Unlock()
	if s.h.off {
		return 0, errOff
	}
	if s.h.unreadable {
		return 0, errors.New("disk I/O error")
	}
	return int64(s.h.own.last()), nil
}

func (d *testData) WentDown() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.lostTail
}

// testDisk is the file system of a host's datastore.
type testDisk struct {
	filled  uint64        // bytes of its file system, of 1 GiB
	refuses error         // a write
	hangs   chan struct{} // no write comes back until it is closed; nil = they do

	stateErr   error // of data_dir
	unreadable bool  // the datastore
}

// TryWrite tries a write on the file system of the datastore.
func (d *testData) TryWrite(context.Context) error {
	d.mu.Lock()
	hangs, err := d.hangs, d.refuses
	d.mu.Unlock()
	if hangs != nil {
		<-hangs
	}
	return err
}

// Left returns the free space of a file system of 1 GiB.
func (d *testData) FreeSpace(context.Context) (free, total uint64, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return 1<<30 - d.filled, 1 << 30, nil
}

// testCopy compares the copy with the datastore of the master.
type testCopy struct {
	h  *testHost
	hc host.Config
}

func (c *testCopy) Compare(ctx context.Context, _ int) (revlog.Comparison, error) {
	p, err := c.Prove(ctx, 0, 0)
	return revlog.Comparison{UpTo: p.UpTo, Rows: p.Rows}, err
}

func (c *testCopy) Anew(context.Context, string) error { return errors.New("not in this world") }

func (c *testCopy) Prove(ctx context.Context, after, upTo int64) (replica.Proof, error) {
	there, err := (&testFollower{h: c.h, hc: c.hc}).get(ctx)
	if err != nil {
		return replica.Proof{}, err
	}
	for c.h.copyRevision() < uint64(upTo) {
		if err := spend(ctx, 50*time.Millisecond); err != nil {
			return replica.Proof{}, err
		}
	}
	c.h.mu.Lock()
	here, perRow := slices.Clone(c.h.copy.Rows), c.h.perRow
	c.h.mu.Unlock()
	if skipped, _ := slices.BinarySearch(here, uint64(after)+1); perRow > 0 {
		if err := spend(ctx, time.Duration(len(here)-skipped)*perRow); err != nil {
			return replica.Proof{}, err
		}
	}
	both := int64(min(len(here), len(there.Rows)))
	last := int64(here[both-1])
	if !slices.Equal(here[:both], there.Rows[:both]) || upTo > 0 && last != upTo {
		return replica.Proof{}, replica.ErrDiffers
	}
	return replica.Proof{After: after, UpTo: last, Rows: both, Digest: fmt.Sprintf("%012d", both)}, nil
}
