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

// store has the operations that differ between kine and etcd. It works on two databases: the control plane's own, and
// the replica. The control plane must be stopped for the methods that change its datastore.
type store interface {
	verify(ctx context.Context) (revlog.Notes, error)       // checks the replica's pages
	checkSpace() error                                      // fails if the replica does not fit at the control plane's path
	checkRebuildSpace() error                               // fails if the datastore lacks the space to start on the replica
	setAside(ctx context.Context, term uint64) error        // moves the own datastore out of the way
	install(ctx context.Context, term uint64) error         // moves the replica to the control plane's path
	bump(ctx context.Context, term uint64, gap int64) error // raises the revisions by gap
	// bumpAfterPowerCut raises the revisions after the host went down while the datastore was in use. It does nothing,
	// and returns zeros, for a datastore that syncs every write before it acknowledges it.
	bumpAfterPowerCut(ctx context.Context, term uint64, boot string) (from, to int64, err error)
	sync() error                                         // flushes the own datastore to disk
	copyNotes(ctx context.Context) (revlog.Notes, error) // reads relevo's notes in the replica

	// The remaining methods concern the control plane's own datastore. They fail with fs.ErrNotExist if there is none.
	ownNotes(ctx context.Context) (revlog.Notes, error)
	setOwnNotes(ctx context.Context, n revlog.Notes) error
	ownHead(ctx context.Context) (int64, error)               // returns the newest revision
	ownPosition(ctx context.Context) (revlog.Position, error) // also works while the datastore runs
	findDamage(ctx context.Context, full bool) error
	ownFile() string
	directory() string // returns the datastore's directory, which exists before the datastore does
}

// kineStore is the store for kine's SQLite database. The control plane's own file is at path, and the replica at copy.
type kineStore struct {
	path, copy, dataDir string
	handleBump          func(context.Context, kine.Bumped, error) error
}

func (s kineStore) ownFile() string { return s.path }

func (s kineStore) directory() string { return filepath.Dir(s.path) }

// verify checks the replica for damage, and returns the notes that relevo keeps in it.
func (s kineStore) verify(ctx context.Context) (revlog.Notes, error) {
	const fullCheck = false // that would take several times as long
	info, err := kine.Verify(ctx, s.copy, fullCheck)
	return info.Notes, err
}

func (s kineStore) findDamage(ctx context.Context, full bool) error {
	return kine.FindDamage(ctx, s.path, full)
}

func (s kineStore) checkSpace() error { return kine.CheckSpace(s.copy, s.spaceCheckPath()) }

// checkRebuildSpace fails if the disk lacks the space for the VACUUM that kine would run when it starts on the replica.
func (s kineStore) checkRebuildSpace() error {
	return kine.CheckRebuild(s.copy, s.spaceCheckPath(), "/var/tmp") // where SQLite puts its temporary files
}

// spaceCheckPath returns the path at which to check for free space: the datastore's path, or, if its directory does not
// exist yet, a path on the same file system.
func (s kineStore) spaceCheckPath() string {
	if _, err := os.Stat(filepath.Dir(s.path)); errors.Is(err, fs.ErrNotExist) && s.dataDir != "" {
		return filepath.Join(s.dataDir, filepath.Base(s.path)) // Verify creates the directories below it
	}
	return s.path
}

// setAside moves the control plane's database out of the way of the replica, and keeps it.
func (s kineStore) setAside(ctx context.Context, term uint64) error {
	_, err := kine.Aside(ctx, s.path, term)
	return err
}

// install moves the replica to the path of the control plane's database.
func (s kineStore) install(ctx context.Context, term uint64) error {
	return kine.Install(ctx, s.copy, s.path, term)
}

// bump raises the revisions of the control plane's database by gap, in the promotion for term.
func (s kineStore) bump(ctx context.Context, term uint64, gap int64) error {
	result, err := kine.Bump(ctx, s.path, term, gap)
	return s.handleBump(ctx, result, err)
}

// bumpAfterPowerCut raises the revisions past those that a crash of the host may have lost, and returns the revisions
// before and after. boot is the ID of the current boot.
func (s kineStore) bumpAfterPowerCut(ctx context.Context, term uint64, boot string) (from, to int64, err error) {
	result, err := kine.BumpAfterPowerCut(ctx, s.path, term, boot)
	return result.From, result.To, s.handleBump(ctx, result, err)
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

// ownHead returns the newest revision in the control plane's database.
func (s kineStore) ownHead(ctx context.Context) (head int64, err error) {
	if _, err := os.Stat(s.path); err != nil {
		return 0, err
	}
	reader, err := kine.OpenReader(ctx, s.path)
	if err == nil {
		var marks revlog.Marks
		marks, err = reader.Marks(ctx)
		head = marks.Head
		err = errors.Join(err, reader.Close())
	}
	return head, err
}

// ownPosition returns the newest revision in the control plane's database, how far it is compacted, and relevo's notes
// in it.
func (s kineStore) ownPosition(ctx context.Context) (position revlog.Position, err error) {
	reader, err := kine.OpenReader(ctx, s.path)
	if err == nil {
		position, err = reader.Position(ctx)
		err = errors.Join(err, reader.Close())
	}
	return position, err
}

// etcdStore is the store for etcd. own is the control plane's etcd, and copy the path of the replica.
type etcdStore struct {
	own  *etcd.Datastore
	copy string
}

func (s etcdStore) ownFile() string { return etcd.Database(s.own.Dir) }

func (s etcdStore) directory() string { return s.own.Dir }

// verify checks the replica for damage, and returns the notes that relevo keeps in it.
func (s etcdStore) verify(ctx context.Context) (revlog.Notes, error) {
	const fullCheck = false
	info, err := etcd.Verify(ctx, s.copy, fullCheck)
	return info.Notes, err
}

func (s etcdStore) findDamage(ctx context.Context, _ bool) error {
	return etcd.FindDamage(ctx, s.own.Dir)
}

// checkSpace fails if the replica does not fit into etcd's data directory. Package kine's check works for any file.
func (s etcdStore) checkSpace() error {
	return kine.CheckSpace(s.copy, filepath.Join(s.own.Dir, "member"))
}

func (s etcdStore) checkRebuildSpace() error { return nil }

// setAside moves the data of the control plane's etcd out of the way of the replica, and keeps it.
func (s etcdStore) setAside(_ context.Context, term uint64) error {
	_, err := etcd.Aside(s.own.Dir, term)
	return err
}

// install turns the replica into the data of the control plane's etcd.
func (s etcdStore) install(ctx context.Context, term uint64) error {
	return etcd.Install(ctx, s.copy, s.own.Dir, term)
}

// bump raises the revisions of the control plane's etcd by gap, in the promotion for term.
func (s etcdStore) bump(ctx context.Context, term uint64, gap int64) error {
	_, err := etcd.Bump(ctx, s.own.Dir, term, gap)
	return err
}

// bumpAfterPowerCut does nothing: etcd syncs each write before it acknowledges it, so a crash loses no revision.
func (s etcdStore) bumpAfterPowerCut(context.Context, uint64, string) (from, to int64, err error) {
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

// ownHead returns the newest revision of the control plane's etcd.
func (s etcdStore) ownHead(ctx context.Context) (int64, error) {
	if _, err := os.Stat(s.ownFile()); err != nil {
		return 0, err
	}
	return s.own.Head(ctx)
}

// ownPosition returns the newest revision of the control plane's etcd, and the notes that relevo keeps about it.
func (s etcdStore) ownPosition(ctx context.Context) (position revlog.Position, err error) {
	if position.Head, err = s.ownHead(ctx); err == nil {
		position.Notes, err = etcd.ReadNotesFile(s.own.Dir) // a running etcd locks its database, so read the file beside it
	}
	return position, err
}

// datastore bundles the implementations, for kine or for etcd, that package replica and its subpackages need.
type datastore struct {
	own      replica.Movable
	copies   replica.Copies
	rehearse rehearse.Store
	lost     lost.Store
	etcd     *etcd.Datastore // nil = kine
}

// datastoreOf returns the implementations for the kind of datastore that cp configures.
func datastoreOf(cp config.ControlPlane) datastore {
	cfg := cp.Datastore
	if cfg.Kind != config.DatastoreEtcd {
		return datastore{own: replica.Kine(cfg.Path), copies: replica.KineCopies{}, rehearse: rehearse.Kine{}, lost: lost.Kine{}}
	}
	own := &etcd.Datastore{Dir: cfg.Path, Endpoint: etcd.Endpoint{URL: cfg.URL, CAFile: cfg.CAFile, CertFile: cfg.ClientCertFile, KeyFile: cfg.ClientKeyFile}}
	return datastore{
		own:      replica.Etcd{Datastore: own},
		copies:   replica.EtcdCopies{},
		rehearse: rehearse.Etcd{},
		lost:     lost.Etcd{Own: own},
		etcd:     own,
	}
}
