package agent

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"database/sql"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/util/wait"
)

// filePlane is a control plane on real files: kine's table in SQLite, and a key. With it an agent has its real source,
// follower and takeover. The identity has the same path on all hosts, so they share it.
type filePlane struct {
	*testPlane
	h *testHost

	dbMu sync.Mutex
	db   *sql.DB // nil = it does not run
}

// The identity of a filePlane.
var testIdentity = func() map[string][]byte {
	der, _ := x509.MarshalPKCS8PrivateKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	return map[string][]byte{
		"sa.key":     pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}),
		"tokens.csv": []byte("0123456789abcdef0123456789abcdef,admin,admin,system:masters\n"),
	}
}()

func (w *world) identityDir() string  { return filepath.Join(filepath.Dir(w.machine), "identity") }
func (h *testHost) datastore() string { return filepath.Join(h.dir, "db", "state.db") }
func (h *testHost) runDir() string    { return h.dir + "-run" }

func (w *world) check(errs ...error) {
	w.t.Helper()
	if err := errors.Join(errs...); err != nil {
		w.t.Fatal(err)
	}
}

// startOnFiles starts a cluster whose candidates have a filePlane, and waits until its writes are protected.
func (w *world) startOnFiles() {
	w.check(os.Mkdir(w.identityDir(), 0o700))
	for name, data := range testIdentity {
		w.check(os.WriteFile(filepath.Join(w.identityDir(), name), data, 0o600))
	}
	for _, h := range w.hosts {
		if c := h.cfg.Candidate; c != nil {
			h.files = &filePlane{testPlane: (*testPlane)(h), h: h}
			c.ControlPlane.Datastore.Path = h.datastore()
			c.ControlPlane.Identity = []string{w.identityDir()}
			h.installVersion("v1.34.3")
			w.check(os.Mkdir(filepath.Dir(h.datastore()), 0o700))
		}
	}
	first := kinetest.New(w.t, w.hosts[0].datastore(), false)
	for i := range 40 {
		first.Put(fmt.Sprint("/registry/old/", i), fmt.Sprintf("object %d. %500s", i, ""))
	}
	w.check(first.DB.Close())
	w.start()
	w.protectedMaster()
	w.enrolled(len(w.hosts))
	w.keyed(3)
}

// protectedMaster waits for a master whose writes all other candidates confirm, and whose loss the voters would survive.
func (w *world) protectedMaster() (m *testHost) {
	w.t.Helper()
	w.until(5*time.Minute, "all standbys confirm the writes of a master", func() bool {
		if w.master() == "" {
			return false
		}
		m = w.host(w.master())
		s := m.state()
		_, set := s.Synced()
		return m.phase() == lease.Master && s.Served == s.Term && len(m.voters()) == 3 && !slices.ContainsFunc(w.hosts, func(h *testHost) bool {
			return h.agent.cluster.Quorum.Suspended() ||
				h != m && h.files != nil && !slices.Contains(set.Members, lease.Confirmer{Node: h.name, Run: h.agent.host.Follower.Position().Run})
		})
	})
	return m
}

// attach replaces the parts of a host that handle data.
func (p *filePlane) attach(parts *host.Host, hc host.Config) {
	hc.ReplicaJournal = p.h.runDir()
	source, follower, data := host.NewData(hc, nil)
	parts.ControlPlane = p
	parts.Data = data
	parts.Source = source
	parts.Follower = follower
	parts.Copy = follower
	parts.Kept = host.KeptData(hc.Config)
	parts.Identity = &host.Identity{Scan: source.Identity(), Mirror: follower.Identity()}
}

// Start fails with a damaged identity. It does not notice a damaged datastore.
func (p *filePlane) Start(ctx context.Context) error {
	for name, want := range testIdentity {
		if got, _ := os.ReadFile(filepath.Join(p.w.identityDir(), name)); !bytes.Equal(got, want) && !p.h.serving() {
			return errors.New("invalid " + name)
		}
	}
	return p.testPlane.Start(ctx)
}

// closeDB may be called on nil.
func (p *filePlane) closeDB() {
	if p == nil {
		return
	}
	p.dbMu.Lock()
	defer p.dbMu.Unlock()
	if p.db != nil {
		p.db.Close()
		p.db = nil
	}
}

// insert stores an object, and hands the response to the gate.
func (p *filePlane) insert(name string) (revision uint64, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dbMu.Lock()
	defer p.dbMu.Unlock()
	if !p.running {
		return 0, errOff
	}
	if p.db == nil {
		if p.db, err = sql.Open("sqlite", p.h.datastore()); err != nil {
			return 0, err
		}
	}
	err = p.db.QueryRow(`INSERT INTO kine(name, created, deleted, prev_revision, lease, value) VALUES(?, 1, 0, 0, 0, x'01') RETURNING id`, name).Scan(&revision)
	switch {
	case err != nil:
	case p.shut:
		p.unsent = append(p.unsent, revision)
		wait.Wake(p.news)
	default:
		p.h.sendLocked(revision)
	}
	return revision, err
}

// create retries as a client does until a write is acknowledged, and returns the name of its object.
func (w *world) create() (name string) {
	w.t.Helper()
	w.until(5*time.Minute, "a write is acknowledged", func() bool {
		if w.master() == "" {
			return false
		}
		m := w.host(w.master())
		name = fmt.Sprint("/registry/new/", w.now())
		revision, err := m.files.insert(name)
		for end := w.now() + 3*time.Second; w.now() < end; {
			if time.Sleep(50 * time.Millisecond); err == nil && hasRow(m.acknowledged(), revision) {
				return true
			}
		}
		return false
	})
	w.tell("%s is acknowledged", name)
	return name
}

// stores returns nil if the datastore of a host is sound, and has the first objects and these.
func (h *testHost) stores(names ...string) error {
	synctest.Wait()
	if _, err := kine.Verify(h.w.t.Context(), h.datastore(), true); err != nil {
		return err
	}
	dump := []byte(kinetest.Dump(h.w.t, h.datastore()))
	for _, name := range append([]string{"/registry/old/0", "/registry/old/39"}, names...) {
		if !bytes.Contains(dump, []byte(name)) {
			return fmt.Errorf("%s lacks %s", h.name, name)
		}
	}
	return nil
}

// abruptly ends the agents of these hosts with end, and undoes what was written to the databases and journals on the way out.
func (w *world) abruptly(end func(), hosts ...*testHost) {
	synctest.Wait()
	var dirs []string
	for _, h := range hosts {
		for _, dir := range []string{filepath.Join(h.dir, "replica"), filepath.Dir(h.datastore()), h.runDir()} {
			if _, err := os.Stat(dir); err == nil {
				w.copyDisk(dir, dir+"-then")
				dirs = append(dirs, dir)
			}
		}
	}
	end()
	for _, dir := range dirs {
		w.check(os.RemoveAll(dir), os.Rename(dir+"-then", dir))
	}
}

// blackout cuts the power of all hosts. The standbys lose the rows that they have not committed.
func (w *world) blackout() {
	w.abruptly(w.cutAllPower, w.hosts...)
	for _, h := range w.hosts {
		w.check(os.RemoveAll(h.runDir()))
		if note := filepath.Join(h.dir, "running"); os.Remove(note) == nil {
			w.check(os.WriteFile(note, []byte("the previous boot\n"), 0o600))
		}
	}
}
