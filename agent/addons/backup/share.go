package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// Every member but a guest stores the expectation, gossips its version, and fetches a newer one. It does not go through
// raft, since a voter of the previous release halts at a command that it does not know.

type expectationStore struct {
	mu     sync.Mutex
	memory storedExpectation

	saving sync.Mutex // apart from mu, so that a disk that hangs does not hold up the status
	saved  storedExpectation

	changed chan struct{} // wakes shareExpectation
}

func (k *Keeper) expectationPath() string {
	return filepath.Join(k.Cluster.Config.DataDir, filepath.Base(archive.ExpectationFile))
}

func (k *Keeper) loadExpectation() {
	var m storedExpectation
	err := durable.ReadJSON(k.expectationPath(), maxLedger, &m)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.Cluster.Log.Warn("cannot read which backups are expected; the other members will tell", "err", err)
	}
	if id := k.Cluster.Identity.ClusterID(); err != nil || m.Cluster != id || k.Cluster.Identity.Guest() {
		m = storedExpectation{Cluster: id}
	}
	k.expectations.memory = m
	k.expectations.saved = m
}

func (k *Keeper) currentExpectation() storedExpectation {
	k.expectations.mu.Lock()
	defer k.expectations.mu.Unlock()
	return k.expectations.memory
}

// updateExpectation changes the memory, and gossips its version.
func (k *Keeper) updateExpectation(change func(*storedExpectation)) {
	k.expectations.mu.Lock()
	defer k.expectations.mu.Unlock()
	change(&k.expectations.memory)
	if version := k.expectations.memory.Expected.Version; version > 0 {
		k.Cluster.SetTag(cluster.TagBackups, strconv.FormatUint(version, 10))
	}
}

func (k *Keeper) saveExpectation() error {
	k.expectations.saving.Lock()
	defer k.expectations.saving.Unlock()
	m := k.currentExpectation()
	if m == k.expectations.saved {
		return nil
	}
	if err := durable.WriteJSON(k.expectationPath(), m); err != nil {
		return fmt.Errorf("write %s: %w", k.expectationPath(), err)
	}
	k.expectations.saved = m
	return nil
}

func tieBreaker() uint16 { return uint16(rand.Uint32()) }

// shareExpectation keeps the memory in step with the other members and with this host's backups, until ctx ends.
func (k *Keeper) shareExpectation(ctx context.Context) {
	if k.Cluster.Identity.Guest() {
		return
	}
	gossiped := k.Cluster.Pool.Watch()
	defer k.Cluster.Pool.Unwatch(gossiped)
	backoff := wait.Backoff{First: 2 * time.Second, Longest: 10 * time.Minute}
	for ctx.Err() == nil {
		replaced := k.Cluster.Live.Replaced() // before Writer, so that no reload is missed
		current := k.fetchExpectation(ctx)
		own := k.Writer()
		k.updateExpectation(func(m *storedExpectation) { *m = m.reconciled(k.node, own, k.Cluster.Now(), tieBreaker()) })
		err := k.saveExpectation()
		if err != nil {
			k.Cluster.WarnOnce("cannot store which backups are expected", err)
		}
		var retry <-chan time.Time
		if current && err == nil {
			backoff.Reset()
		} else {
			retry = time.After(backoff.Next())
		}
		select {
		case <-ctx.Done():
		case <-retry:
		case <-replaced:
		case <-gossiped:
		case <-k.expectations.changed:
		}
	}
}

// fetchExpectation asks the members that gossip a newer version, and reports whether this host has the newest now.
func (k *Keeper) fetchExpectation(ctx context.Context) (current bool) {
	var newest uint64
	for _, member := range k.Cluster.KnownMembers() {
		version := cluster.TagNumber(member.Tags[cluster.TagBackups])
		if member.Status != gossip.Alive || member.Node == k.node || !k.Cluster.IsServer(member.Node) || version <= k.currentExpectation().Expected.Version {
			continue
		}
		newest = max(newest, version)
		var theirs expectation
		if err := k.Cluster.Ask(ctx, member.Node, PathExpectation, cluster.Empty{}, &theirs); err != nil {
			k.Cluster.Log.Debug("cannot ask which backups are expected", "member", member.Node, "err", err)
			continue
		}
		sanitize.All(&theirs, sanitize.MaxItems)
		k.updateExpectation(func(m *storedExpectation) {
			if theirs.Version > m.Expected.Version {
				m.Expected = theirs
			}
		})
	}
	return k.currentExpectation().Expected.Version >= newest
}

func (k *Keeper) handleExpectation(context.Context, string, cluster.Empty) (expectation, error) {
	return k.currentExpectation().Expected, nil
}

// MissingWriter describes the host that is expected to write backups, while no member reports a schedule; otherwise it
// returns nil. answers has an entry for each member that can tell of its backups, which is nil if it has none.
func (k *Keeper) MissingWriter(answers map[string]*api.BackupWriter) *api.BackupWriter {
	e := k.currentExpectation().Expected
	return e.missingWriter(answers, k.Cluster.Roster().WasRemoved(e.Routine.Node), k.Cluster.Now())
}

func (k *Keeper) forgetMissingWriter(ctx context.Context, _ api.Order, d api.Done) (api.Done, error) {
	k.fetchExpectation(ctx)
	all, err := k.list(ctx)
	if err != nil {
		return d, err
	}
	for _, w := range all.Writers {
		if isScheduled(&w) {
			return d, fmt.Errorf("%s still writes backups, so nothing was changed: to end them, set `backup.every: off` "+api.InConfig+", and type `sudo systemctl reload relevo` there", w.Node)
		}
	}
	w := all.Missing
	if w == nil {
		d.Text = "No backups are expected."
		d.Unchanged = true
		return d, nil
	}
	k.updateExpectation(func(m *storedExpectation) {
		m.Expected = m.Expected.followedBy(hostSchedule{}, k.Cluster.Now(), tieBreaker())
	})
	wait.Wake(k.expectations.changed) // which stores it
	d.Text = "The cluster no longer expects backups from " + w.Node + ", unless that host returns with its schedule."
	if w.Newest != nil {
		d.Text += " Its last known good one is " + w.Newest.File + "."
	}
	return d, nil
}
