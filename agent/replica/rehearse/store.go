package rehearse

import (
	"context"
	"errors"

	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/revlog"
)

// Store does with a datastore in the scratch directory what a promotion does with the real one.
type Store interface {
	// Restore copies the standby's replica to where the control plane will look for its datastore.
	Restore(ctx context.Context, copy, to string) error
	// Verify checks the whole datastore. It returns the newest revision, and whether the first copy from a master was
	// completed.
	Verify(ctx context.Context, path string) (head int64, complete bool, err error)
	// Bump jumps the revisions, and returns the newest one.
	Bump(ctx context.Context, path string, term uint64) (int64, error)
	Open(ctx context.Context, path string) (Reader, error)
}

// Reader has the methods of a datastore's reader that the check of the canary needs.
type Reader interface {
	Newest(ctx context.Context, name string, atMost int64) (revlog.Change, bool, error)
	Value(ctx context.Context, name string, revision int64) ([]byte, error)
	Changes(ctx context.Context, after int64) (list []revlog.Change, next int64, done bool, err error)
	Close() error
}

// Kine rehearses with kine's SQLite file.
type Kine struct{}

// Restore implements [Store].
func (Kine) Restore(ctx context.Context, copy, to string) error { return kine.Snapshot(ctx, copy, to) }

// Verify implements [Store].
func (Kine) Verify(ctx context.Context, path string) (head int64, complete bool, err error) {
	info, err := kine.Verify(ctx, path, true)
	return info.MaxID, info.Notes.Complete, err
}

// Bump implements [Store]: it compacts the database and makes its revisions jump ahead. kine.Bump returns ErrUnfinished
// after a part of a long compaction, and the next call continues there.
func (Kine) Bump(ctx context.Context, path string, term uint64) (int64, error) {
	for {
		b, err := kine.Bump(ctx, path, term, kine.Gap)
		if !errors.Is(err, kine.ErrUnfinished) {
			return b.To, err
		}
	}
}

// Open implements [Store].
func (Kine) Open(ctx context.Context, path string) (Reader, error) {
	r, err := kine.OpenReader(ctx, path)
	if err != nil {
		return nil, err
	}
	return r, nil
}

// Etcd rehearses with etcd's data directory.
type Etcd struct{}

// Restore implements [Store].
func (Etcd) Restore(ctx context.Context, copy, to string) error { return etcd.Restore(ctx, copy, to) }

// Verify implements [Store].
func (Etcd) Verify(ctx context.Context, path string) (head int64, complete bool, err error) {
	info, err := etcd.Verify(ctx, etcd.Database(path), true)
	return info.MaxID, info.Notes.Complete, err
}

// Bump implements [Store].
func (Etcd) Bump(ctx context.Context, path string, term uint64) (int64, error) {
	b, err := etcd.Bump(ctx, path, term, kine.Gap)
	return b.To, err
}

// Open implements [Store].
func (Etcd) Open(_ context.Context, path string) (Reader, error) {
	r, err := etcd.OpenFile(etcd.Database(path))
	if err != nil {
		return nil, err
	}
	return r, nil
}
