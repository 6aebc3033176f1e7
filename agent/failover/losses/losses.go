// Package losses reports lost writes until an operator acknowledges them. Those are writes that the master lacks, in an
// old database that this host has set aside. The package scans the old databases when this host has caught up with a
// master or become one. It lists the losses in losses.json, and pins their databases so that they are not pruned.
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
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/replica/lost"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	maxFile   = 1 << 20
	maxClosed = 32 // see dropOldestClosed; a closed entry only keeps its database from being reported again
)

// entry describes an old database with lost writes. Its newest revision identifies it, since a promotion renames it.
// packaging/postrm reads its JSON, and takes an entry that ends with "objects" as open.
type entry struct {
	lost.Kept
	TwoMasters   bool `json:"two_masters,omitempty"` // the assumption of the tiebreaker was wrong
	Objects      int  `json:"objects"`               // changed objects, except those that Kubernetes rewrites by itself
	Acknowledged bool `json:"acknowledged,omitempty"`
}

// isOpen reports whether the entry is a loss that an operator still has to acknowledge.
func (e entry) isOpen() bool { return e.Objects > 0 && !e.Acknowledged }

// Ledger keeps the losses of this host.
type Ledger struct {
	cluster    *cluster.Directory
	mastership *mastership.Supervisor
	readiness  *readiness.Checker
	kept       host.KeptDatabases // nil = this host has none
	path       string

	ungatedTerm func() uint64 // a term in which this host may have acknowledged writes that no standby had; 0 = none

	entries atomic.Pointer[[]entry] // never changed in place, so that status waits for no disk
	mu      sync.Mutex              // held during an update
	saved   []entry                 // the content of losses.json
}

// New makes a Ledger. h is nil on a host that is no candidate.
func New(c *cluster.Directory, h *host.Host, m *mastership.Supervisor, r *readiness.Checker) *Ledger {
	l := &Ledger{cluster: c, mastership: m, readiness: r, path: filepath.Join(c.Config.DataDir, "losses.json")}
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
		// A change of the history cancels the scan: a promotion needs the databases for itself.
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

// awaitRestoreRecord waits until the history shows whether a forced failover has restored a backup. That record may never
// come, so it waits no longer than the API may take to start.
func (l *Ledger) awaitRestoreRecord(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, l.cluster.Config.Candidate.ControlPlane.API.StartTimeout)
	defer cancel()
	for {
		changed := l.cluster.Changed()
		if !mayBeRestore(l.cluster.Quorum.State().History) || !wait.On(ctx, changed) {
			return
		}
	}
}

// scanUntilDone repeats scan, ever more slowly, until it succeeds. It returns false if ctx ends first.
func (l *Ledger) scanUntilDone(ctx context.Context, history readiness.History) bool {
	l.awaitRestoreRecord(ctx)
	if ctx.Err() != nil {
		return false
	}
	retry := wait.Backoff{First: time.Second, Longest: time.Hour}
	for {
		err := l.scan(ctx, history)
		if err == nil {
			return true
		}
		pause := retry.Next()
		if pause > time.Minute { // early failures may only mean that the replica is not on disk yet
			l.cluster.Log.Warn("cannot find out whether writes were lost", "retry", pause, "err", err)
		}
		if !wait.For(ctx, pause) {
			return false
		}
	}
}

// scan compares the old databases on this host with the cluster's present history, and records those with lost writes.
func (l *Ledger) scan(ctx context.Context, history readiness.History) error {
	found, err := l.kept.FindOldDatastores(ctx, history.Term, history.Master)
	if err != nil {
		return err
	}
	var errs []error
	for _, database := range found.Kept {
		switch {
		case errors.Is(database.Err, lost.ErrUnrelated), errors.Is(database.Err, lost.ErrDamaged):
			l.cluster.Log.Warn("an old database cannot be searched for lost writes", "path", database.Path, "err", database.Err)
		case database.Err != nil:
			errs = append(errs, database.Err)
		case database.HasLostWrites():
			errs = append(errs, l.recordDatabase(ctx, found, database))
		}
	}
	return errors.Join(append(errs, l.correctHistory(ctx))...)
}

// correctHistory adds to the history the losses that only this host knows of.
func (l *Ledger) correctHistory(ctx context.Context) (err error) {
	for _, change := range l.cluster.Quorum.State().History {
		hasLost := func(e entry) bool { return e.Term == change.Term && e.TwoMasters && e.Objects > 0 }
		if change.Previous == l.cluster.Config.Node && !change.HadTwoMasters() && slices.ContainsFunc(*l.entries.Load(), hasLost) {
			err = errors.Join(err, l.mastership.NoteTwoMasters(ctx, change.Term))
		}
	}
	return err
}

// recordDatabase adds an entry for an old database with writes that the master lacks, if a client may miss them. For a
// known database it updates the path.
func (l *Ledger) recordDatabase(ctx context.Context, found lost.Found, database lost.Kept) error {
	// Only this goroutine adds and removes entries, so the index stays valid.
	if i := slices.IndexFunc(*l.entries.Load(), func(e entry) bool { return e.Head == database.Head }); i >= 0 {
		return l.update(func(all []entry) []entry {
			all[i].Kept = database
			return all
		})
	}
	history := l.cluster.Quorum.State().History
	aloneTerm := l.aloneTerm()
	if !needsReport(database, history, []uint64{l.ungatedTerm(), aloneTerm}, l.cluster.Live.Load().AcceptLostWrites) {
		return nil
	}
	objects, err := l.kept.Count(ctx, found, database)
	if err != nil {
		return err
	}
	if objects > 0 {
		l.cluster.Log.Error("the master lacks writes that this host has set aside",
			"term", database.Term, "objects", objects, "path", database.Path)
	}
	return l.update(func(all []entry) []entry {
		return append(dropOldestClosed(all), entry{Kept: database, TwoMasters: tookOverFrom(history, database.Term, aloneTerm), Objects: objects})
	})
}

// dropOldestClosed keeps the list short. It removes the oldest closed entry once maxClosed newer entries follow it.
func dropOldestClosed(all []entry) []entry {
	oldest := slices.IndexFunc(all, func(e entry) bool { return !e.isOpen() })
	if oldest >= 0 && len(all)-oldest > maxClosed {
		return slices.Delete(all, oldest, oldest+1)
	}
	return all
}

// update applies change to the entries, pins the databases of the open ones against pruning, and writes losses.json.
// The entries in memory change first, so a full disk hides no loss.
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
		err = errors.Join(err, l.kept.Pin(e.Kept, e.isOpen() && !offPin))
	}
	if err = errors.Join(err, durable.Replace(l.path, text, 0o600)); err != nil {
		return fmt.Errorf("store the list of lost writes: %w", err)
	}
	l.saved = all
	return nil
}

// Problems lists the losses that are not acknowledged, one for each term.
func (l *Ledger) Problems() (problems []api.Problem) {
	node := l.cluster.Config.Node
	for _, e := range *l.entries.Load() {
		about := api.Values{Node: node, Term: e.Term, Name: strconv.FormatUint(e.Term, 10)}
		if !e.isOpen() || slices.ContainsFunc(problems, func(p api.Problem) bool { return p.Values == about }) {
			continue
		}
		objects := fmt.Sprintf("%d objects", e.Objects)
		if e.Objects == 1 {
			objects = "1 object"
		}
		why := fmt.Sprintf("the master of term %d served without them, and clients may have been told that they succeeded", e.Term)
		if e.TwoMasters {
			why += ". Both hosts were the master: they reached the tiebreaker, and did not hear each other. " +
				"Does the switch or the access point isolate them?"
		}
		problems = append(problems, api.Problem{
			Severity: api.Warning,
			Code:     api.CodeWritesLost,
			Values:   about,
			What:     fmt.Sprintf("writes were lost: %s has set aside changes to %s", node, objects),
			Why:      why,
			Do: fmt.Sprintf("`sudo relevo diff-lost %d` on %s lists them; apply again what you need, then `sudo relevo acknowledge`",
				e.Term, node),
		})
	}
	return problems
}
