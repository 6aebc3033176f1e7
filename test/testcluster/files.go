package testcluster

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
	h *Host

	dbMu sync.Mutex
	Db   *sql.DB // nil = it does not run
}

// The identity of a filePlane.
var testIdentity = func() map[string][]byte {
	der, _ := x509.MarshalPKCS8PrivateKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	return map[string][]byte{
		"sa.key":     pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}),
		"tokens.csv": []byte("0123456789abcdef0123456789abcdef,admin,admin,system:masters\n"),
	}
}()

func (w *World) IdentityDir() string { return filepath.Join(filepath.Dir(w.Machine), "identity") }
func (h *Host) Datastore() string    { return filepath.Join(h.Dir, "db", "state.db") }
func (h *Host) RunDir() string       { return h.Dir + "-run" }

func (w *World) Check(errs ...error) {
	w.T.Helper()
	if err := errors.Join(errs...); err != nil {
		w.T.Fatal(err)
	}
}

// StartOnFiles starts a cluster whose candidates have a filePlane, and waits until its writes are protected.
func (w *World) StartOnFiles() {
	w.Check(os.Mkdir(w.IdentityDir(), 0o700))
	for name, data := range testIdentity {
		w.Check(os.WriteFile(filepath.Join(w.IdentityDir(), name), data, 0o600))
	}
	for _, h := range w.Hosts {
		if c := h.Config.Candidate; c != nil {
			h.Files = &filePlane{testPlane: (*testPlane)(h), h: h}
			c.ControlPlane.Datastore.Path = h.Datastore()
			c.ControlPlane.Identity = []string{w.IdentityDir()}
			h.InstallVersion("v1.34.3")
			w.Check(os.Mkdir(filepath.Dir(h.Datastore()), 0o700))
		}
	}
	first := kinetest.New(w.T, w.Hosts[0].Datastore(), false)
	for i := range 40 {
		first.Put(fmt.Sprint("/registry/old/", i), fmt.Sprintf("object %d. %500s", i, ""))
	}
	w.Check(first.DB.Close())
	w.Start()
	w.ProtectedMaster()
	w.Enrolled(len(w.Hosts))
	w.Keyed()
}

// ProtectedMaster waits for a master whose writes all other candidates confirm, and whose loss the voters would survive.
func (w *World) ProtectedMaster() (m *Host) {
	w.T.Helper()
	w.Until(5*time.Minute, "all standbys confirm the writes of a master", func() bool {
		if w.Master() == "" {
			return false
		}
		m = w.Host(w.Master())
		s := m.State()
		_, set := s.Synced()
		return m.Phase() == lease.Master && s.Served == s.Term && len(m.Voters()) == 3 && !slices.ContainsFunc(w.Hosts, func(h *Host) bool {
			return h.Agent.Cluster.Quorum.Suspended() ||
				h != m && h.Files != nil && !slices.Contains(set.Members, lease.Confirmer{Node: h.Name, Run: h.Agent.Host.Follower.Position().Run})
		})
	})
	return m
}

// attach replaces the parts of a host that handle data.
func (p *filePlane) attach(parts *host.Host, hc host.Config) {
	hc.ReplicaJournal = p.h.RunDir()
	source, follower, data := host.NewData(hc, nil)
	parts.ControlPlane = p
	parts.Data = data
	parts.Source = source
	parts.Follower = follower
	parts.Copy = follower
	parts.Kept = host.DatastorePlaces(hc.Config)
	parts.Identity = &host.Identity{Scan: source.Identity(), Mirror: follower.Identity()}
}

// Start fails with a damaged identity. It does not notice a damaged datastore.
func (p *filePlane) Start(ctx context.Context) error {
	for name, want := range testIdentity {
		if got, _ := os.ReadFile(filepath.Join(p.World.IdentityDir(), name)); !bytes.Equal(got, want) && !p.h.Serving() {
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
	if p.Db != nil {
		p.Db.Close()
		p.Db = nil
	}
}

// insert stores an object, and hands the response to the gate.
func (p *filePlane) insert(name string) (revision uint64, err error) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.dbMu.Lock()
	defer p.dbMu.Unlock()
	if !p.running {
		return 0, ErrOff
	}
	if p.Db == nil {
		if p.Db, err = sql.Open("sqlite", p.h.Datastore()); err != nil {
			return 0, err
		}
	}
	err = p.Db.QueryRow(`INSERT INTO kine(name, created, deleted, prev_revision, lease, value) VALUES(?, 1, 0, 0, 0, x'01') RETURNING id`, name).Scan(&revision)
	switch {
	case err != nil:
	case p.GateShut:
		p.Unsent = append(p.Unsent, revision)
		wait.Wake(p.News)
	default:
		p.h.sendLocked(revision)
	}
	return revision, err
}

// Create retries as a client does until a write is acknowledged, and returns the name of its object.
func (w *World) Create() (name string) { return w.create("/registry/new/") }

// CreateLease is a [World.Create] that need not last.
func (w *World) CreateLease() (name string) { return w.create("/registry/leases/kube-system/") }

func (w *World) create(prefix string) (name string) {
	w.T.Helper()
	w.Until(5*time.Minute, "a write is acknowledged", func() bool {
		if w.Master() == "" {
			return false
		}
		m := w.Host(w.Master())
		name = fmt.Sprint(prefix, w.Now())
		revision, err := m.Files.insert(name)
		for end := w.Now() + 3*time.Second; w.Now() < end; {
			if time.Sleep(50 * time.Millisecond); err == nil && HasRow(m.Acknowledged(), revision) {
				return true
			}
		}
		return false
	})
	w.Tell("%s is acknowledged", name)
	return name
}

// Stores returns nil if the datastore of a host is sound, and has the first objects and these.
func (h *Host) Stores(names ...string) error {
	synctest.Wait()
	if _, err := kine.Verify(h.World.T.Context(), h.Datastore(), true); err != nil {
		return err
	}
	dump := []byte(kinetest.Dump(h.World.T, h.Datastore()))
	for _, name := range append([]string{"/registry/old/0", "/registry/old/39"}, names...) {
		if !bytes.Contains(dump, []byte(name)) {
			return fmt.Errorf("%s lacks %s", h.Name, name)
		}
	}
	return nil
}

// Abruptly ends the agents of these hosts with end, and undoes what was written to the databases and journals on the way out.
func (w *World) Abruptly(end func(), hosts ...*Host) {
	synctest.Wait()
	var dirs []string
	for _, h := range hosts {
		for _, dir := range []string{filepath.Join(h.Dir, "replica"), filepath.Dir(h.Datastore()), h.RunDir()} {
			if _, err := os.Stat(dir); err == nil {
				w.CopyDisk(dir, dir+"-then")
				dirs = append(dirs, dir)
			}
		}
	}
	end()
	for _, dir := range dirs {
		w.Check(os.RemoveAll(dir), os.Rename(dir+"-then", dir))
	}
}

// Blackout cuts the power of all hosts. The standbys lose the rows that they have not committed.
func (w *World) Blackout() {
	// An agent ends only after its control plane, and removes the note that this runs. Without power it could not.
	var notes []string
	for _, h := range w.Hosts {
		found, _ := filepath.Glob(filepath.Join(h.Dir, "running"))
		notes = append(notes, found...)
	}
	w.Abruptly(w.CutAllPower, w.Hosts...)
	for _, h := range w.Hosts {
		w.Check(os.RemoveAll(h.RunDir()))
	}
	for _, note := range notes {
		w.Check(os.WriteFile(note, []byte("the previous boot\n"), 0o600))
	}
}
