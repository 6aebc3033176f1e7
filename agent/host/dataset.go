package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/health/storage"
)

// Dataset is the real [Data]: the datastore and the identity of this host's control plane, and the copy
// of the master's that replaces them in a takeover.
type Dataset struct {
	Path    string // the control plane's own kine database, or the data directory of its etcd
	DataDir string // of k3s, below which the directory of Path is made; "" = that directory has to exist
	Copy    string // the copy of the master's database
	// Etcd is the one at Path; nil = kine.
	Etcd *etcd.Datastore

	cluster   string // ID of the cluster: notes that relevo left in a database of another one do not count
	mirror    string // folder with the copy of the master's identity
	identity  files.Spec
	ca        string                    // file with the API's CA; "" = the API has no TLS
	localize  func() error              // turns the identity of another master into this host's; nil = they are alike
	makeOwn   func(ctx context.Context) // fits the settings to this host before each start; nil = they fit
	dropCache func(ctx context.Context) // ends the API server of a hot standby; nil = there is none
	written   bootNote                  // of the control plane that writes to Path
	checked   lastCheck
	jumped    atomic.Bool // the revisions have jumped, and no canary has passed since
	log       *slog.Logger
	// source has Path open to serve it to standbys, and closes it while the file is moved.
	source interface {
		Pause()
		Resume()
		SetDamaged(bool)
	}
}

// Verify checks whether a takeover could use the copy, before it touches anything.
func (d *Dataset) Verify(ctx context.Context) error {
	notes, err := d.verifyInTime(ctx, d.store())
	if err != nil {
		return err
	}
	if !notes.Complete {
		return errors.New("the first replica from a master never came to its end")
	}
	// A k3s agent that never was a server lacks the directories of one. The data directory itself is not
	// made: it may be a disk that is not mounted.
	if dir := filepath.Dir(d.Path); d.DataDir != "" && strings.HasPrefix(dir, d.DataDir+"/") {
		if _, err := os.Stat(d.DataDir); err != nil {
			return fmt.Errorf("look at the data directory: %w", err)
		}
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("make the folder of the datastore: %w", err)
		}
	}
	if err := d.Certificates(time.Now()); err != nil {
		return err
	}
	return d.CheckSpace(ctx)
}

// CheckSpace checks whether the copy has room at the datastore's path.
func (d *Dataset) CheckSpace(context.Context) error {
	err := d.store().space()
	var failed *fs.PathError
	if errors.Is(err, fs.ErrNotExist) && errors.As(err, &failed) && failed.Path != d.Copy {
		return MissingDirError(failed.Path)
	}
	return err
}

// MissingDirError names a directory that a takeover needs. relevo does not create it, since it may be a mount point.
type MissingDirError string

func (e MissingDirError) Error() string { return "the data directory " + string(e) + " is missing" }

// Missing returns the path of the control plane's own database if it does not exist.
func (d *Dataset) Missing(context.Context) string {
	if _, err := os.Stat(d.File()); errors.Is(err, fs.ErrNotExist) {
		return d.File()
	}
	return ""
}

// CheckRebuild checks whether kine has room to rebuild its database when it starts on the copy.
func (d *Dataset) CheckRebuild(context.Context) error { return d.store().rebuild() }

// rebuildSpeed is what kine's VACUUM gets through on a slow SD card, in bytes a second. Slow test hosts reach 2.9 MB.
const rebuildSpeed = 1_700_000

// RebuildTime returns how long kine may take to rebuild its database when it starts.
func (d *Dataset) RebuildTime() time.Duration {
	if d.Etcd != nil {
		return 0
	}
	info, err := os.Stat(d.Path)
	if err != nil {
		return 0
	}
	return time.Duration(info.Size()/rebuildSpeed) * time.Second
}

// rebuildCanWait reports whether kine should start without rebuilding its database. Clients wait for a takeover, so it
// does that only to get most of the file back. Without this exception a cluster whose every start is a takeover would
// never get it back.
func (d *Dataset) rebuildCanWait(ctx context.Context) bool {
	if !d.jumped.Load() {
		return false
	}
	mostlyFree, err := kine.MostlyFree(ctx, d.Path)
	if err != nil {
		d.log.Warn("cannot tell how much of the datastore is free, so kine rebuilds it", "err", err)
		return false
	}
	return !mostlyFree
}

// File returns the path of the control plane's own database.
func (d *Dataset) File() string { return d.store().ownFile() }

func (d *Dataset) store() store {
	if d.Etcd != nil {
		return etcdStore{d.Etcd, d.Copy}
	}
	return kineStore{d.Path, d.Copy, d.DataDir, d.reportJump}
}

// Aside puts the datastore at the control plane's path aside.
func (d *Dataset) Aside(ctx context.Context, term uint64) error {
	d.source.Pause()
	d.source.SetDamaged(false)
	if err := d.forgetEarlierInstall(ctx, term); err != nil {
		return err
	}
	return d.store().aside(ctx, term)
}

// Install puts the copy and the identity in place, and tells which files it put aside.
func (d *Dataset) Install(ctx context.Context, term uint64) (string, error) {
	did := ""
	if len(d.identity.Roots) > 0 {
		done, err := files.Install(ctx, d.mirror, d.identity)
		if err != nil {
			return "", err
		}
		did = describeAside(done, files.AsideDir(d.mirror))
	}
	if d.localize != nil {
		if err := d.localize(); err != nil {
			return "", err
		}
	}
	return did, d.store().install(ctx, term)
}

// describeAside tells which files were put aside since the master did not have them; "" = none.
func describeAside(done files.Installed, aside string) string {
	var said []string
	if n := len(done.Aside); n > 0 {
		more := ""
		if n > 1 {
			more = fmt.Sprintf(" and %d more", n-1)
		}
		said = append(said, fmt.Sprintf("put aside, since the master did not have it any more: %s%s, now in %s", done.Aside[0], more, aside))
	}
	if done.Left != nil {
		said = append(said, "what the master did not have any more could not be put aside: "+done.Left.Error())
	}
	return strings.Join(said, "; ")
}

// Bump raises the revisions by one gap for every term since the datastore's own. So they also exceed
// those of a master in between whose writes were lost.
func (d *Dataset) Bump(ctx context.Context, term, from uint64) error {
	if from == 0 || from >= term {
		from = term - 1
	}
	defer d.source.Resume() // also after an error: the revisions may be raised, and Bump is not called again then
	if err := d.forgetEarlierJump(ctx, term); err != nil {
		return err
	}
	if err := d.store().bump(ctx, term, int64(term-from)*kine.Gap); err != nil {
		return err
	}
	d.jumped.Store(true)
	return d.written.renew() // this gap also covers what an earlier power cut lost
}

// reportJump handles the outcome of a jump in kine's datastore, and returns the error for the takeover.
func (d *Dataset) reportJump(ctx context.Context, b kine.Bumped, err error) error {
	if errors.Is(err, kine.ErrUnfinished) {
		return fmt.Errorf("%w: %w", takeover.ErrContinue, err)
	}
	if err != nil || b.Uncompacted == nil {
		return err
	}
	d.log.Error("the datastore could not be compacted, and is served with its history; `relevo doctor` checks its disk",
		"file", d.Path, "err", b.Uncompacted)
	if d.dropCache != nil { // only the compaction would have made it list again
		d.dropCache(ctx)
	}
	return nil
}

// CopyTerm returns the term of the master that the copy is of; 0 if there is no complete copy. A
// follower that waits for a master has made an empty file.
func (d *Dataset) CopyTerm(ctx context.Context) (uint64, error) {
	n, err := d.store().copyNotes(ctx)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !n.Complete {
		return 0, nil
	}
	return n.Term, err
}

// Own describes the datastore at the control plane's own path. One that cannot be read counts as one
// that no promotion put there.
func (d *Dataset) Own(ctx context.Context) (takeover.OwnData, error) {
	if fi, err := os.Stat(d.File()); err == nil && fi.Size() == 0 {
		return takeover.OwnData{}, nil // the control plane would begin a new cluster in it
	}
	n, err := d.store().ownNotes(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return takeover.OwnData{}, nil
	}
	if err != nil || n.Cluster != d.cluster {
		return takeover.OwnData{Exists: true}, nil
	}
	return takeover.OwnData{Exists: true, InstalledBy: n.Installed, ContentTerm: max(n.Term, n.Bumped)}, nil
}

// FreeSpace returns the free space and the size of the file system with the datastore.
func (d *Dataset) FreeSpace(context.Context) (free, total uint64, err error) {
	return storage.Space(d.store().folder())
}

// TryWrite writes a block beside the datastore. A refused permission says nothing about the disk, and is
// no error.
func (d *Dataset) TryWrite(context.Context) error {
	path := filepath.Join(d.store().folder(), "relevo.probe")
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if errors.Is(err, fs.ErrPermission) {
		return nil
	}
	if err != nil {
		return err
	}
	_, err = f.Write(make([]byte, 64<<10)) // more than a full file system finds in its last blocks
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close(), os.Remove(path))
}

// OwnRevision returns the newest revision at the control plane's own path; 0 if there is no datastore.
func (d *Dataset) OwnRevision(ctx context.Context) (uint64, error) {
	head, err := d.store().ownHead(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	return uint64(head), ownError(err)
}

// OwnPosition returns how far the datastore at the control plane's own path is compacted, and the notes
// in it.
func (d *Dataset) OwnPosition(ctx context.Context) (revlog.Position, error) {
	p, err := d.store().ownPosition(ctx)
	return p, ownError(err)
}

// ownError tells what could not be read.
func ownError(err error) error {
	if err != nil {
		return fmt.Errorf("look at this host's own datastore: %w", err)
	}
	return nil
}
