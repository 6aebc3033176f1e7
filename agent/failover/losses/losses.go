// Package losses reports the writes that this host has set aside and the master lacks, until an operator acknowledges
// them. It reads the old databases when this host has caught up with a master or become one. It writes losses.json,
// and pins those databases.
package losses

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/replica/lost"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	maxFile   = 1 << 20
	maxClosed = 32 // entries that only keep a database from being reported again
)

// entry describes an old database with lost writes. Its newest revision identifies it, since a promotion renames it.
type entry struct {
	lost.Kept
	Objects      int  `json:"objects"` // without those that Kubernetes rewrites by itself
	Acknowledged bool `json:"acknowledged,omitempty"`
}

func (e entry) open() bool { return e.Objects > 0 && !e.Acknowledged }

// Ledger keeps the losses of this host.
type Ledger struct {
	cluster   *cluster.Directory
	readiness *readiness.Checker
	kept      host.KeptDatabases // nil = this host has none
	path      string

	ungatedTerm func() uint64 // see [host.Host]

	entries atomic.Pointer[[]entry] // never changed in place, so that status waits for no disk
	mu      sync.Mutex              // held during an update
	saved   []entry
}

// New makes a Ledger. h is nil on a host that is no candidate.
func New(c *cluster.Directory, h *host.Host, r *readiness.Checker) *Ledger {
	l := &Ledger{cluster: c, readiness: r, path: filepath.Join(c.Config.DataDir, "losses.json")}
	l.ungatedTerm = func() uint64 { return 0 }
	if h != nil && h.UngatedTerm != nil {
		l.ungatedTerm = h.UngatedTerm
	}
	var entries []entry
	if h != nil && h.Kept != nil {
		l.kept = h.Kept
		text, err := durable.ReadBounded(l.path, maxFile)
		if err == nil {
			err = json.Unmarshal(text, &entries)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			c.Log.Warn("cannot read the list of lost writes; acknowledged ones may be reported again", "path", l.path, "err", err)
		}
	}
	l.saved = entries
	l.entries.Store(&entries)
	return l
}

// Run looks for losses until ctx ends.
func (l *Ledger) Run(ctx context.Context) error {
	var scanned readiness.History
	for l.kept != nil && ctx.Err() == nil {
		history, changed := l.readiness.History()
		// A change ends the scan: a promotion needs the databases for itself.
		scanCtx, cancel := context.WithCancel(ctx)
		var wg sync.WaitGroup
		if history.Term != 0 && history != scanned {
			wg.Go(func() {
				if l.scanUntilDone(scanCtx, history) {
					scanned = history
				}
			})
		}
		wait.On(ctx, changed)
		cancel()
		wg.Wait()
	}
	return nil
}

// awaitPromotion waits until the history tells whether a forced failover has restored a backup. The note may never come.
func (l *Ledger) awaitPromotion(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, l.cluster.Config.Candidate.ControlPlane.API.StartTimeout)
	defer cancel()
	for {
		changed := l.cluster.Changed()
		if !mayBeRestore(l.cluster.Quorum.State().History) || !wait.On(ctx, changed) {
			return
		}
	}
}

func (l *Ledger) scanUntilDone(ctx context.Context, h readiness.History) bool {
	l.awaitPromotion(ctx)
	if ctx.Err() != nil {
		return false
	}
	retry := wait.Backoff{First: time.Second, Longest: time.Hour}
	for {
		err := l.scan(ctx, h)
		if err == nil {
			return true
		}
		pause := retry.Next()
		if pause > time.Minute { // until then the replica may just not be on disk yet
			l.cluster.Log.Warn("cannot find out whether writes were lost", "retry", pause, "err", err)
		}
		if !wait.For(ctx, pause) {
			return false
		}
	}
}

func (l *Ledger) scan(ctx context.Context, h readiness.History) error {
	found, err := l.kept.FindIn(ctx, h.Term, h.Master)
	if err != nil {
		return err
	}
	var errs []error
	for _, k := range found.Kept {
		switch {
		case errors.Is(k.Err, lost.ErrUnrelated), errors.Is(k.Err, lost.ErrDamaged):
			l.cluster.Log.Warn("an old database cannot be searched for lost writes", "path", k.Path, "err", k.Err)
		case k.Err != nil:
			errs = append(errs, k.Err)
		case k.Lost():
			errs = append(errs, l.record(ctx, found, k))
		}
	}
	return errors.Join(errs...)
}

// record adds a database that has a loss, or notes where a known one is now.
func (l *Ledger) record(ctx context.Context, found lost.Found, k lost.Kept) error {
	// Only this goroutine adds and removes entries, so the index stays valid.
	if i := slices.IndexFunc(*l.entries.Load(), func(e entry) bool { return e.Head == k.Head }); i >= 0 {
		return l.update(func(all []entry) []entry {
			all[i].Kept = k
			return all
		})
	}
	if !isLoss(k, l.cluster.Quorum.State().History, l.ungatedTerm()) {
		return nil
	}
	objects, err := l.kept.Count(ctx, found, k)
	if err != nil {
		return err
	}
	if objects > 0 {
		l.cluster.Log.Error("the master lacks writes that this host has set aside", "term", k.Term, "objects", objects, "path", k.Path)
	}
	return l.update(func(all []entry) []entry {
		if i := slices.IndexFunc(all, func(e entry) bool { return !e.open() }); i >= 0 && len(all)-i > maxClosed {
			all = slices.Delete(all, i, i+1)
		}
		return append(all, entry{Kept: k, Objects: objects})
	})
}

// update changes the entries, and then the pins and the file. So a full disk hides no loss.
func (l *Ledger) update(change func([]entry) []entry) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := change(slices.Clone(*l.entries.Load()))
	l.entries.Store(&all)
	if slices.Equal(all, l.saved) {
		return nil
	}
	text, err := json.Marshal(all)
	if err != nil {
		return err
	}
	for _, e := range all {
		err = errors.Join(err, l.kept.Pin(e.Kept, e.open() && !offPin))
	}
	if err = errors.Join(err, durable.Replace(l.path, text, 0o600)); err != nil {
		return fmt.Errorf("store the list of lost writes: %w", err)
	}
	l.saved = all
	return nil
}

// Problems lists the losses that are not acknowledged, one for each term.
func (l *Ledger) Problems() (out []api.Problem) {
	node := l.cluster.Config.Node
	for _, e := range *l.entries.Load() {
		about := api.Values{Node: node, Name: strconv.FormatUint(e.Term, 10)}
		if !e.open() || slices.ContainsFunc(out, func(p api.Problem) bool { return p.Values == about }) {
			continue
		}
		objects := fmt.Sprintf("%d objects", e.Objects)
		if e.Objects == 1 {
			objects = "1 object"
		}
		out = append(out, api.Problem{Severity: api.Warning, Code: api.CodeWritesLost, Values: about,
			What: fmt.Sprintf("writes were lost: %s has set aside changes to %s", node, objects),
			Why:  fmt.Sprintf("the master of term %d served without them, and clients may have been told that they succeeded", e.Term),
			Do:   fmt.Sprintf("`sudo relevo diff-lost %d` on %s lists them; apply again what you need, then `sudo relevo acknowledge`", e.Term, node)})
	}
	return out
}
