//go:build e2e

package replica

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/replica/etcd/etcdtest"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

// TestHistories plays seeded histories on real datastores, and compares every read with a map. SEEDS is their
// number for each datastore, and SEED the first.
func TestHistories(t *testing.T) {
	first, err := strconv.ParseUint(cmp.Or(os.Getenv("SEED"), "1"), 10, 64)
	noError(t, err)
	seeds, err := strconv.ParseUint(cmp.Or(os.Getenv("SEEDS"), "1"), 10, 64)
	noError(t, err)
	play := func(name, program string, copies Copies) {
		for seed := first; seed < first+seeds; seed++ {
			t.Run(fmt.Sprintf("%s/%d", name, seed), func(t *testing.T) {
				t.Parallel()
				noError(t, newModel(t, program, copies, seed).play())
			})
		}
	}
	for version, program := range kinetest.Programs(t) {
		play("kine-"+version, program, KineCopies{})
	}
	for i, program := range etcdtest.Programs(t) {
		play(fmt.Sprint("etcd-", i), program, EtcdCopies{})
	}
}

const (
	modelPrefix = "/registry/configmaps/"
	modelEnd    = "/registry/configmaps0"
	modelKeys   = 24
)

// model is a master with a standby, and the changes that its clients know to be in it.
type model struct {
	t       *testing.T
	random  *rand.Rand
	program string
	copies  Copies

	log    []change
	newest int64 // of all revisions that a client has seen
	term   uint64

	dir         string // of the master's datastore
	own         Movable
	client      *kinetest.Client
	url         *atomic.Value
	kill        func() // ends the datastore and its source
	standbyDir  string
	standby     *Follower
	stopStandby func()
}

func newModel(t *testing.T, program string, copies Copies, seed uint64) *model {
	m := &model{t: t, program: program, copies: copies, term: 1}
	m.random = rand.New(rand.NewPCG(seed, 0))
	m.dir = t.TempDir()
	m.standbyDir = t.TempDir()
	m.start()
	return m
}

func (m *model) isKine() bool { return m.copies == KineCopies{} }

func (m *model) kinePath() string { return filepath.Join(m.dir, "state.db") }

// play has each event happen once, in a random order. The error tells of the first read that differs from the map.
func (m *model) play() error {
	events := map[string]func(){
		"takeover":                   m.takeover,
		"takeover with a backlog":    func() { m.write(1600); m.takeover() },
		"takeover that loses writes": m.lossyTakeover,
		"switchover and back":        m.switchoverAndBack,
		"rollback":                   m.rollBack,
		"power cut":                  m.powerCut,
		"restore":                    m.restore,
		"missed compaction":          m.missCompaction,
	}
	if m.isKine() {
		events["upgrade of a running master"] = m.upgradeRunning
		events["boot on leftovers"] = m.bootOnLeftovers
	}
	names := slices.Sorted(maps.Keys(events))
	m.random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	for _, name := range names {
		m.t.Log(name)
		m.write(50 + m.random.IntN(100))
		events[name]()
		if err := m.check(name); err != nil {
			return err
		}
		m.write(60)
		m.compact()
		if err := m.check(name + " and a compaction"); err != nil {
			return err
		}
		m.stop()
		m.start()
		if err := m.check(name + ", a compaction and a restart"); err != nil {
			return err
		}
	}
	return nil
}

func (m *model) check(after string) error {
	want := map[string]string{}
	apply(want, m.log, math.MaxInt64)
	listed, err := m.client.Values(m.t.Context(), modelPrefix, modelEnd)
	noError(m.t, err)
	got := map[string]string{}
	for i := range modelKeys {
		one, err := m.client.Values(m.t.Context(), fmt.Sprint(modelPrefix, "default/k", i), "")
		noError(m.t, err)
		maps.Copy(got, one)
	}
	if !maps.Equal(listed, want) || !maps.Equal(got, want) {
		return fmt.Errorf("after %s:\nlist %v\ngets %v\nwant %v", after, listed, got, want)
	}
	return nil
}

// write creates, updates and deletes n times. Like an API server, it names the revision that it replaces.
func (m *model) write(n int) {
	current := map[string]change{}
	for _, c := range m.log {
		current[c.key] = c
	}
	for range n {
		c := change{key: fmt.Sprint(modelPrefix, "default/k", m.random.IntN(modelKeys))}
		previous := current[c.key].rev
		if current[c.key].deleted {
			previous = 0
		}
		c.deleted = m.random.IntN(3) == 0 && previous != 0
		var err error
		if c.deleted {
			c.rev, err = m.client.Delete(m.t.Context(), c.key, previous)
		} else {
			c.value = fmt.Sprint(m.random.Uint32())
			c.rev, err = m.client.Put(m.t.Context(), c.key, c.value, previous)
		}
		if err != nil || c.rev <= m.newest {
			m.t.Fatalf("write %+v after revision %d: %v", c, m.newest, err)
		}
		m.newest = c.rev
		m.log = append(m.log, c)
		current[c.key] = c
	}
}

// forgetAfter drops the writes that a fault has lost.
func (m *model) forgetAfter(revision int64) {
	m.log = slices.DeleteFunc(m.log, func(c change) bool { return c.rev > revision })
}

func (m *model) compact() {
	noError(m.t, m.client.Compact(m.t.Context(), m.newest-1-m.random.Int64N(10)))
}

func (m *model) start() {
	var kill func()
	if m.isKine() {
		s := kinetest.Start(m.t, m.program, m.kinePath(), "--compact-interval", "0", "--compact-min-retain", "1")
		m.own = Kine(m.kinePath())
		m.client = s.Client
		kill = s.Kill
	} else {
		s := etcdtest.Start(m.t, m.program, m.dir, "n1", nil, "--heartbeat-interval", "10", "--election-timeout", "100")
		m.own = Etcd{&etcd.Datastore{Dir: m.dir, URL: s.URL}}
		m.client = kinetest.NewClient(strings.TrimPrefix(s.URL, "http://"), nil)
		kill = s.Kill
	}
	m.client.BePatient()
	var stopSource func()
	m.url, stopSource = serve(m.t, m.own, m.term)
	m.kill = func() {
		kill()
		stopSource()
	}
	m.startStandby()
}

func (m *model) startStandby() {
	cfg := config(m.t, getter(m.url))
	cfg.Dir = m.standbyDir
	cfg.Copies = m.copies
	cfg.SyncEvery *= 20
	cfg.confirmEvery *= 20
	m.standby = NewFollower(cfg)
	m.stopStandby = run(m.t, m.standby.Run)
}

func (m *model) stop() {
	m.stopStandby()
	m.kill()
}

func (m *model) awaitStandby() {
	poll(m.t, "the standby to have the last write", func() bool {
		p := m.standby.Position()
		return p.Complete && p.FreshAt > 0 && p.Revision >= m.newest
	})
}

// promote installs a replica on a new host, and starts it there.
func (m *model) promote(replica string) {
	m.dir = m.t.TempDir()
	if m.isKine() {
		noError(m.t, kine.Install(m.t.Context(), replica, m.kinePath(), m.term+1))
	} else {
		noError(m.t, etcd.Install(m.t.Context(), replica, m.dir, m.term+1))
	}
	m.beginTerm()
}

func (m *model) beginTerm() {
	m.term++
	if m.isKine() {
		b, err := kine.Bump(m.t.Context(), m.kinePath(), m.term, kine.Gap)
		noError(m.t, errors.Join(err, b.Uncompacted))
	} else {
		_, err := etcd.Bump(m.t.Context(), m.dir, m.term, kine.Gap)
		noError(m.t, err)
	}
	m.start()
}

func (m *model) takeover() {
	m.awaitStandby()
	m.stop()
	m.promote(m.standby.CopyPath())
}

func (m *model) lossyTakeover() {
	m.awaitStandby()
	m.stopStandby()
	replicated := m.newest
	m.write(30)
	m.forgetAfter(replicated)
	m.kill()
	m.promote(m.standby.CopyPath())
}

// switchoverAndBack ends on the replica that the first master's datastore has become.
func (m *model) switchoverAndBack() {
	m.awaitStandby()
	m.stop()
	m.standbyDir = m.t.TempDir()
	notes := revlog.Notes{Cluster: "home", Term: m.term, Complete: true}
	noError(m.t, m.own.BecomeCopy(m.t.Context(), filepath.Join(m.standbyDir, m.copies.File()), notes))
	m.promote(m.standby.CopyPath())
	m.write(30)
	m.takeover()
}

// rollBack has the master go on in a new term, as after its successor's promotion has failed.
func (m *model) rollBack() {
	m.stop()
	m.beginTerm()
}

// powerCut loses a part of kine's last writes. etcd has synced all that it acknowledged.
func (m *model) powerCut() {
	if !m.isKine() {
		m.stop()
		m.start()
		return
	}
	m.stop()
	m.start() // kine empties its WAL, and the next writes are too few for a checkpoint
	m.write(20)
	m.stop()
	wal, err := os.Stat(m.kinePath() + "-wal")
	noError(m.t, err)
	noError(m.t, os.Truncate(m.kinePath()+"-wal", int64(m.random.Float64()*float64(wal.Size()))))
	head, err := m.own.Head(m.t.Context())
	noError(m.t, err)
	m.forgetAfter(head)
	m.boot()
}

func (m *model) boot() {
	b, err := kine.BumpAfterPowerCut(m.t.Context(), m.kinePath(), m.term, fmt.Sprint("boot after ", m.newest))
	noError(m.t, errors.Join(err, b.Uncompacted))
	m.start()
}

// restore goes back to a backup from before a takeover.
func (m *model) restore() {
	ctx := m.t.Context()
	m.awaitStandby()
	saved := m.newest
	backup := filepath.Join(m.t.TempDir(), "backup")
	m.stopStandby()
	noError(m.t, m.copies.ReadPages(ctx, m.standby.CopyPath(), func(image revlog.Image) error {
		content, err := io.ReadAll(image.File)
		return errors.Join(err, os.WriteFile(backup, content, 0o600))
	}))
	m.takeover()
	m.write(30)
	m.stop()
	m.forgetAfter(saved)
	c, err := m.copies.Open(ctx, backup)
	noError(m.t, err)
	notes := c.Notes()
	notes.Floor = m.newest
	noError(m.t, errors.Join(c.SetNotes(ctx, notes), c.Commit(ctx), c.Close(ctx)))
	m.promote(backup)
}

// missCompaction promotes a standby that never got some of the tombstones.
func (m *model) missCompaction() {
	m.awaitStandby()
	m.stopStandby()
	m.write(60)
	m.compact()
	m.startStandby()
	m.takeover()
}

func (m *model) jumpAsRelease7() {
	m.stop()
	m.term++
	w := kinetest.New(m.t, m.kinePath(), false)
	w.JumpAsRelease7(m.term)
	noError(m.t, w.DB.Close())
}

// upgradeRunning writes while the leftovers are removed under kine.
func (m *model) upgradeRunning() {
	m.jumpAsRelease7()
	m.start()
	m.write(60)
	if !withoutRepair {
		poll(m.t, "the repair", func() bool { return kinetest.OldVersions(m.t, m.kinePath()) == 0 })
	}
}

// withoutRepair is set by the controls.
var withoutRepair bool

func (m *model) bootOnLeftovers() {
	m.jumpAsRelease7()
	m.boot()
}
