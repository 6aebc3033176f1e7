package replica

import (
	"context"
	"errors"

	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/revlog"
)

// Datastore is the control plane's own datastore, on the master. Source reads it.
type Datastore interface {
	// Open returns a Reader, whether the datastore's program runs or not.
	Open(ctx context.Context) (Reader, error)
	// Head returns the newest revision, read independently of any open Reader.
	Head(ctx context.Context) (int64, error)
	// String names the datastore for people.
	String() string
}

// Copies creates, reads and sets aside a standby's replica of one kind of datastore.
type Copies interface {
	// File returns the name of the replica's file in its directory.
	File() string
	// Open opens the replica for writing, or creates an empty one.
	Open(ctx context.Context, path string) (Copy, error)
	// Read opens the replica for reading. The Reader sees only committed rows.
	Read(ctx context.Context, path string) (Reader, error)
	// ReadPages calls use with an image of the replica's file.
	ReadPages(ctx context.Context, path string, use func(revlog.Image) error) error
	// CommitsInPlace reports whether a commit changes the file in place, which would spoil a running ReadPages.
	CommitsInPlace() bool
	// Aside moves the replica out of the way, and returns its new path.
	Aside(ctx context.Context, path string, term uint64) (string, error)
	// IsUnusable reports whether an error means that the replica has to be copied again.
	IsUnusable(err error) bool
}

// Reader reads a datastore or a replica. Each call sees one consistent state. See [kine.Reader] for the methods.
type Reader interface {
	CheckStillValid() error // fails if the Reader must be reopened, as after the datastore was replaced
	Close() error
	Schema(ctx context.Context) (revlog.Schema, error)
	Marks(ctx context.Context) (revlog.Marks, error)
	Head(ctx context.Context) (int64, error) // covers every acknowledged write, which Marks may not yet
	Forks(ctx context.Context) ([]revlog.Fork, error)
	Anchor(ctx context.Context, atMost int64) (revlog.Anchor, bool, error)
	Batch(ctx context.Context, after int64) (revlog.Batch, error)
	Survivors(ctx context.Context, after, upTo, compact int64, limit int) (list []revlog.Survivor, done bool, err error)
	AnswerChecksumQuery(ctx context.Context, q revlog.Query) (revlog.Reply, error)
	Check(ctx context.Context, full bool) error
}

// notifier is a Reader that itself announces when there may be new rows, so that no waker is needed.
type notifier interface {
	Changed() <-chan struct{}
}

// Copy is a standby's replica, open for writing. Only one goroutine uses it. See [kine.Copy] for the methods.
type Copy interface {
	Revision() int64
	Notes() revlog.Notes
	SetNotes(ctx context.Context, n revlog.Notes) error
	PendingBytes() int64
	HasPendingChanges() bool
	WriteErr() error
	Check(ctx context.Context) error
	CheckAnchor(ctx context.Context, a revlog.Anchor) error
	CheckSchema(s revlog.Schema) error
	Begin(ctx context.Context, s revlog.Schema) error
	CreateMissingIndexes(ctx context.Context) error
	Apply(ctx context.Context, rows []revlog.Row) error
	RepeatCompaction(ctx context.Context, after, upTo int64, list []revlog.Survivor) (deleted int, err error)
	SetCompactionMark(ctx context.Context, compacts []revlog.CompactRow, seq int64) error
	Commit(ctx context.Context) error
	Rewrite(ctx context.Context) error
	Rollback(ctx context.Context) error
	Close(ctx context.Context) error
}

// Kine is the datastore of kine in the SQLite file at this path.
type Kine string

// Open implements [Datastore].
func (p Kine) Open(ctx context.Context) (Reader, error) { return KineCopies{}.Read(ctx, string(p)) }

// Head implements [Datastore].
func (p Kine) Head(ctx context.Context) (int64, error) { return kine.Head(ctx, string(p)) }

func (p Kine) String() string { return string(p) }

// KineCopies implements [Copies] for kine's datastore.
type KineCopies struct{}

// File implements [Copies].
func (KineCopies) File() string { return "state.db" }

// Open implements [Copies].
func (KineCopies) Open(ctx context.Context, path string) (Copy, error) {
	c, err := kine.OpenCopy(ctx, path)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// Read implements [Copies].
func (KineCopies) Read(ctx context.Context, path string) (Reader, error) {
	r, err := kine.OpenReader(ctx, path)
	if err != nil {
		return nil, err
	}
	return r, nil
}

// ReadPages implements [Copies].
func (KineCopies) ReadPages(ctx context.Context, path string, use func(revlog.Image) error) error {
	return kine.ReadPages(ctx, path, use)
}

// CommitsInPlace implements [Copies]. SQLite commits to its WAL, so a running read keeps its consistent view.
func (KineCopies) CommitsInPlace() bool { return false }

// Aside implements [Copies].
func (KineCopies) Aside(ctx context.Context, path string, term uint64) (string, error) {
	return kine.Aside(ctx, path, term)
}

// IsUnusable implements [Copies].
func (KineCopies) IsUnusable(err error) bool {
	return kine.IsCorrupt(err) || errors.Is(err, kine.ErrSchema)
}

// Etcd is the datastore of an etcd on this host.
type Etcd struct{ *etcd.Datastore }

// Open implements [Datastore].
func (d Etcd) Open(ctx context.Context) (Reader, error) {
	r, err := d.Datastore.Open(ctx)
	if err != nil {
		return nil, err
	}
	return r, nil
}

// EtcdCopies implements [Copies] for etcd's datastore.
type EtcdCopies struct{}

// File implements [Copies].
func (EtcdCopies) File() string { return "etcd.db" }

// Open implements [Copies].
func (EtcdCopies) Open(_ context.Context, path string) (Copy, error) {
	c, err := etcd.OpenCopy(path)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// Read implements [Copies].
func (EtcdCopies) Read(_ context.Context, path string) (Reader, error) {
	r, err := etcd.OpenFile(path)
	if err != nil {
		return nil, err
	}
	return r, nil
}

// ReadPages implements [Copies].
func (EtcdCopies) ReadPages(ctx context.Context, path string, use func(revlog.Image) error) error {
	return etcd.ReadPages(ctx, path, use)
}

// CommitsInPlace implements [Copies]. bbolt reuses pages of the file, and ReadPages holds no lock against that.
func (EtcdCopies) CommitsInPlace() bool { return true }

// Aside implements [Copies].
func (EtcdCopies) Aside(_ context.Context, path string, term uint64) (string, error) {
	return etcd.AsideCopy(path, term)
}

// IsUnusable implements [Copies].
func (EtcdCopies) IsUnusable(err error) bool { return etcd.IsUnusable(err) }
