package lost

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/replica/kept"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/revlog"
)

// Store opens the databases of one kind of datastore.
type Store interface {
	Open(ctx context.Context, path string) (Reader, error)
	// IsCorrupt reports whether an error means that one part of a database cannot be read. Other parts may be readable.
	IsCorrupt(err error) bool
	// IsDamaged reports whether an error means that the file is not an intact database of this kind: it is corrupt,
	// empty, or has an unknown schema.
	IsDamaged(err error) bool
	// IsEmpty reports whether an error means that nothing was ever written to the database.
	IsEmpty(err error) bool
}

// Reader reads one database.
type Reader interface {
	revlog.Anchored
	Position(ctx context.Context) (revlog.Position, error)
	Changes(ctx context.Context, after int64) (list []revlog.Change, next int64, done bool, err error)
	Newest(ctx context.Context, name string, atMost int64) (revlog.Change, bool, error)
	Value(ctx context.Context, name string, revision int64) ([]byte, error)
	Check(ctx context.Context, full bool) error
	Close() error
}

// Kine opens kine's SQLite files.
type Kine struct{}

// Open implements [Store].
func (Kine) Open(ctx context.Context, path string) (Reader, error) {
	r, err := kine.OpenReader(ctx, path)
	if err != nil {
		return nil, err
	}
	return r, nil
}

// IsCorrupt implements [Store].
func (Kine) IsCorrupt(err error) bool { return kine.IsCorrupt(err) }

// IsDamaged implements [Store].
func (k Kine) IsDamaged(err error) bool {
	return k.IsCorrupt(err) || errors.Is(err, kine.ErrSchema) || k.IsEmpty(err)
}

// IsEmpty implements [Store].
func (Kine) IsEmpty(err error) bool { return errors.Is(err, kine.ErrEmpty) }

// Etcd opens replicas, and the directory "member" of an etcd. Own is this host's etcd, which may be running.
type Etcd struct{ Own *etcd.Datastore }

// Open implements [Store].
func (e Etcd) Open(ctx context.Context, path string) (Reader, error) {
	fi, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	var r *etcd.Reader
	switch {
	case path == filepath.Join(e.Own.Dir, "member"):
		r, err = e.Own.Open(ctx)
	case fi.IsDir():
		r, err = etcd.OpenMember(ctx, path)
	default:
		r, err = etcd.OpenFile(path)
	}
	if err != nil {
		return nil, err
	}
	return r, nil
}

// IsCorrupt implements [Store].
func (Etcd) IsCorrupt(err error) bool { return etcd.IsUnusable(err) && !errors.Is(err, etcd.ErrEmpty) }

// IsDamaged implements [Store].
func (Etcd) IsDamaged(err error) bool { return etcd.IsUnusable(err) }

// IsEmpty implements [Store].
func (Etcd) IsEmpty(err error) bool { return errors.Is(err, etcd.ErrEmpty) }

// listSetAside lists the paths of the databases that were set aside, oldest first.
func listSetAside(path string) ([]string, error) {
	list, err := kept.List(path)
	paths := make([]string, len(list))
	for i, a := range list {
		paths[i] = a.Path
	}
	return paths, err
}

// withReader opens a database, calls use, and closes the database again. use should be brief: a promotion needs
// exclusive access to the database, and waits only a second for readers.
func withReader(ctx context.Context, store Store, path string, use func(Reader) error) error {
	r, err := store.Open(ctx, path)
	if err != nil {
		return err
	}
	return errors.Join(use(r), r.Close())
}

// markDamaged wraps err in ErrDamaged if the store regards it as damage.
func markDamaged(store Store, err error) error {
	if store.IsDamaged(err) {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return err
}
