package host

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/lost"
	"relevo.dev/relevo/agent/replica/rehearse"
	"relevo.dev/relevo/agent/replica/revlog"
)

// store handles one kind of datastore on the disk, while its program is stopped.
type store interface {
	verify(ctx context.Context) (revlog.Notes, error) // checks the copy
	space() error                                     // checks whether the copy has room at the control plane's path
	rebuild() error                                   // checks whether the datastore has room to start on the copy
	aside(ctx context.Context, term uint64) error
	install(ctx context.Context, term uint64) error
	bump(ctx context.Context, term uint64, gap int64) error
	// bumpAfterCut raises the revisions after the host went down under the datastore. It does nothing where
	// every acknowledged write is on the disk.
	bumpAfterCut(ctx context.Context, term uint64, boot string) (from, to int64, err error)
	sync() error
	copyNotes(ctx context.Context) (revlog.Notes, error)
	// The others are about the control plane's own datastore. The error is
	// fs.ErrNotExist if there is none.
	ownNotes(ctx context.Context) (revlog.Notes, error)
	setOwnNotes(ctx context.Context, n revlog.Notes) error
	ownHead(ctx context.Context) (int64, error)
	ownPosition(ctx context.Context) (revlog.Position, error) // while the datastore runs
	findDamage(ctx context.Context, full bool) error
	ownFile() string
	folder() string // exists before the datastore does
}

// kineStore has the control plane's database at path, and the copy of the master's at copy.
type kineStore struct {
	path, copy, dataDir string
	reportJump          func(context.Context, kine.Bumped, error) error
}

func (s kineStore) ownFile() string { return s.path }

func (s kineStore) folder() string { return filepath.Dir(s.path) }

func (s kineStore) verify(ctx context.Context) (revlog.Notes, error) {
	info, err := kine.Verify(ctx, s.copy, false)
	return info.Notes, err
}

func (s kineStore) findDamage(ctx context.Context, full bool) error {
	return kine.FindDamage(ctx, s.path, full)
}

func (s kineStore) space() error { return kine.CheckSpace(s.copy, s.target()) }

func (s kineStore) rebuild() error {
	return kine.CheckRebuild(s.copy, s.target(), "/var/tmp") // SQLite's own choice
}

// target returns the datastore's path. Where its directory does not exist yet, it returns a path on the same
// file system.
func (s kineStore) target() string {
	if _, err := os.Stat(filepath.Dir(s.path)); errors.Is(err, fs.ErrNotExist) && s.dataDir != "" {
		return filepath.Join(s.dataDir, filepath.Base(s.path)) // Verify makes the directories below it
	}
	return s.path
}

func (s kineStore) aside(ctx context.Context, term uint64) error {
	_, err := kine.Aside(ctx, s.path, term)
	return err
}

func (s kineStore) install(ctx context.Context, term uint64) error {
	return kine.Install(ctx, s.copy, s.path, term)
}

func (s kineStore) bump(ctx context.Context, term uint64, gap int64) error {
	b, err := kine.Bump(ctx, s.path, term, gap)
	return s.reportJump(ctx, b, err)
}

func (s kineStore) bumpAfterCut(ctx context.Context, term uint64, boot string) (from, to int64, err error) {
	b, err := kine.BumpAfterCut(ctx, s.path, term, boot)
	return b.From, b.To, s.reportJump(ctx, b, err)
}

func (s kineStore) sync() error { return kine.Sync(s.path) }

func (s kineStore) copyNotes(ctx context.Context) (revlog.Notes, error) {
	return kine.ReadNotes(ctx, s.copy)
}

func (s kineStore) ownNotes(ctx context.Context) (revlog.Notes, error) {
	return kine.ReadNotes(ctx, s.path)
}

func (s kineStore) setOwnNotes(ctx context.Context, n revlog.Notes) error {
	return kine.WriteNotes(ctx, s.path, n)
}

func (s kineStore) ownHead(ctx context.Context) (head int64, err error) {
	if _, err := os.Stat(s.path); err != nil {
		return 0, err
	}
	r, err := kine.OpenReader(ctx, s.path)
	if err == nil {
		var m revlog.Marks
		m, err = r.Marks(ctx)
		head, err = m.Head, errors.Join(err, r.Close())
	}
	return head, err
}

func (s kineStore) ownPosition(ctx context.Context) (p revlog.Position, err error) {
	r, err := kine.OpenReader(ctx, s.path)
	if err == nil {
		p, err = r.Position(ctx)
		err = errors.Join(err, r.Close())
	}
	return p, err
}

// etcdStore has the control plane's etcd, and the copy of the master's at copy.
type etcdStore struct {
	own  *etcd.Datastore
	copy string
}

func (s etcdStore) ownFile() string { return etcd.Database(s.own.Dir) }

func (s etcdStore) folder() string { return s.own.Dir }

func (s etcdStore) verify(ctx context.Context) (revlog.Notes, error) {
	info, err := etcd.Verify(ctx, s.copy, false)
	return info.Notes, err
}

func (s etcdStore) findDamage(ctx context.Context, _ bool) error {
	return etcd.FindDamage(ctx, s.own.Dir)
}

func (s etcdStore) space() error { return kine.CheckSpace(s.copy, filepath.Join(s.own.Dir, "member")) }

func (s etcdStore) rebuild() error { return nil }

func (s etcdStore) aside(_ context.Context, term uint64) error {
	_, err := etcd.Aside(s.own.Dir, term)
	return err
}

func (s etcdStore) install(ctx context.Context, term uint64) error {
	return etcd.Install(ctx, s.copy, s.own.Dir, term)
}

func (s etcdStore) bump(ctx context.Context, term uint64, gap int64) error {
	_, err := etcd.Bump(ctx, s.own.Dir, term, gap)
	return err
}

func (s etcdStore) bumpAfterCut(context.Context, uint64, string) (from, to int64, err error) {
	return 0, 0, nil
}

func (s etcdStore) sync() error { return nil }

func (s etcdStore) copyNotes(ctx context.Context) (revlog.Notes, error) {
	return etcd.ReadCopyNotes(s.copy)
}

func (s etcdStore) ownNotes(context.Context) (revlog.Notes, error) { return etcd.ReadNotes(s.own.Dir) }

func (s etcdStore) setOwnNotes(_ context.Context, n revlog.Notes) error {
	return etcd.WriteNotes(s.own.Dir, n)
}

func (s etcdStore) ownHead(ctx context.Context) (int64, error) {
	if _, err := os.Stat(s.ownFile()); err != nil {
		return 0, err
	}
	return s.own.Head(ctx)
}

func (s etcdStore) ownPosition(ctx context.Context) (p revlog.Position, err error) {
	if p.Head, err = s.ownHead(ctx); err == nil {
		p.Notes, err = etcd.NotesBeside(s.own.Dir) // nobody else may open the database
	}
	return p, err
}

// datastore has what the packages below replica need to handle the kind that a control plane has.
type datastore struct {
	own      replica.Movable
	copies   replica.Copies
	rehearse rehearse.Store
	lost     lost.Store
	etcd     *etcd.Datastore // nil = kine
}

func datastoreOf(cp config.ControlPlane) datastore {
	d := cp.Datastore
	if d.Kind != config.DatastoreEtcd {
		return datastore{replica.Kine(d.Path), replica.KineCopies{}, rehearse.Kine{}, lost.Kine{}, nil}
	}
	e := &etcd.Datastore{Dir: d.Path, Endpoint: etcd.Endpoint{URL: d.URL, CAFile: d.CAFile, CertFile: d.ClientCertFile, KeyFile: d.ClientKeyFile}}
	return datastore{replica.Etcd{Datastore: e}, replica.EtcdCopies{}, rehearse.Etcd{}, lost.Etcd{Own: e}, e}
}
