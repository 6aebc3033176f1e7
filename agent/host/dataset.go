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

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/health/storage"
	"relevo.dev/relevo/systemd"
)

// Dataset is the real [Data]. It manages the datastore and the identity of this host's control plane, and the replica
// of the master's datastore and identity, which replaces them in a takeover.
type Dataset struct {
	Path    string // the control plane's own kine database, or the data directory of its etcd
	DataDir string // k3s's data directory, below which Verify creates the directory of Path; "" = that must exist
	Copy    string // the replica's database file
	// Etcd is the datastore at Path; nil = the datastore is kine's.
	Etcd *etcd.Datastore

	cluster          string // the cluster's ID; relevo's notes in a database of another cluster are ignored
	mirrorDir        string // directory with the replica of the master's identity
	identity         files.Spec
	caFile           string                    // file with the API's CA; "" = the API has no TLS
	localize         func() error              // rewrites another master's identity for this host; nil = not needed
	adaptSettings    func(ctx context.Context) // adapts the settings to this host before each start; nil = not needed
	stopHotAPIServer func(ctx context.Context) // stops the API server of a hot standby; nil = there is none
	bootRecord       bootRecord                // tells whether the host went down while the control plane wrote to Path
	lastCheck        replicaCheck
	jumped           atomic.Bool // Bump has raised the revisions, and no test write to the API has passed since
	log              *slog.Logger
	// source keeps Path open to serve it to standbys. It is paused while the file is moved or changed.
	source interface {
		Pause()
		Resume()
		SetDamaged(bool)
	}
}

// Verify checks that a takeover could use the replica: it is intact and complete, its certificates are valid, and it
// fits at the datastore's path. Verify changes no data, but creates the datastore's directory below k3s's data
// directory.
func (d *Dataset) Verify(ctx context.Context) error {
	notes, err := d.verifyWithinDeadline(ctx, d.store())
	if err != nil {
		return err
	}
	if !notes.Complete {
		return errors.New("the first replica from a master never came to its end")
	}
	// A k3s agent that has never been a server lacks a server's directories. The data directory itself is not
	// created, because it may be the mount point of a missing disk.
	if dir := filepath.Dir(d.Path); d.DataDir != "" && strings.HasPrefix(dir, d.DataDir+"/") {
		if _, err := os.Stat(d.DataDir); err != nil {
			return fmt.Errorf("look at the data directory: %w", err)
		}
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("make the folder of the datastore: %w", err)
		}
	}
	if err := d.CheckCertificates(time.Now()); err != nil {
		return err
	}
	return d.CheckSpace(ctx)
}

// CheckSpace checks that the replica fits at the datastore's path. It returns a [MissingDirError] if the directory there
// does not exist.
func (d *Dataset) CheckSpace(context.Context) error {
	err := d.store().checkSpace()
	var pathErr *fs.PathError
	if errors.Is(err, fs.ErrNotExist) && errors.As(err, &pathErr) && pathErr.Path != d.Copy {
		return MissingDirError(pathErr.Path)
	}
	return err
}

// MissingDirError names a directory that a takeover needs. relevo does not create it, since it may be a mount point.
type MissingDirError string

func (e MissingDirError) Error() string { return "the data directory " + string(e) + " is missing" }

// MissingFile returns the path of the control plane's own database if that file does not exist, and otherwise "".
func (d *Dataset) MissingFile(context.Context) string {
	if _, err := os.Stat(d.File()); errors.Is(err, fs.ErrNotExist) {
		return d.File()
	}
	return ""
}

// CheckRebuild checks that kine has enough disk space for the VACUUM that it runs when it starts on the replica.
func (d *Dataset) CheckRebuild(context.Context) error { return d.store().checkRebuildSpace() }

// rebuildBytesPerSecond is the speed of kine's VACUUM on a slow SD card. Slow test hosts reach 2.9 MB/s.
const rebuildBytesPerSecond = 1_700_000

// RebuildTime estimates how long kine's VACUUM may take at the next start. It returns 0 for etcd.
func (d *Dataset) RebuildTime() time.Duration {
	if d.Etcd != nil {
		return 0
	}
	info, err := os.Stat(d.Path)
	if err != nil {
		return 0
	}
	return time.Duration(info.Size()/rebuildBytesPerSecond) * time.Second
}

// canSkipVacuum reports whether kine should start without the VACUUM that it normally runs first. It should during a
// takeover, because clients are waiting. The exception is a file that is mostly free pages, which would otherwise never
// shrink in a cluster whose every start is a takeover.
func (d *Dataset) canSkipVacuum(ctx context.Context) bool {
	if inTakeover := d.jumped.Load(); !inTakeover {
		return false
	}
	mostlyFree, err := kine.MostlyFree(ctx, d.Path)
	if err != nil {
		d.log.Warn("cannot tell how much of the datastore is free, so kine rebuilds it", "err", err)
		return false
	}
	return !mostlyFree
}

// shortVacuum is a VACUUM that takes less time than the two reloads of systemd that would avoid it.
const shortVacuum = 5 * time.Second

// withoutVacuum returns drop-ins, by unit, with which the owner's kine skips a long VACUUM in a takeover.
func (d *Dataset) withoutVacuum(ctx context.Context, manager *systemd.Manager, units []string) map[string]string {
	if d.RebuildTime() < shortVacuum || !d.canSkipVacuum(ctx) {
		return nil
	}
	dropIns := map[string]string{}
	for _, unit := range units {
		var err error
		if dropIns[unit], err = manager.EditCommand(ctx, unit, controlplane.WithoutVacuum); err != nil {
			d.log.Warn("cannot read a unit's command, so kine may rebuild the datastore first", "unit", unit, "err", err)
		}
	}
	return dropIns
}

// File returns the path of the control plane's own database.
func (d *Dataset) File() string { return d.store().ownFile() }

// store returns the operations for this host's kind of datastore.
func (d *Dataset) store() store {
	if d.Etcd != nil {
		return etcdStore{own: d.Etcd, copy: d.Copy}
	}
	return kineStore{path: d.Path, copy: d.Copy, dataDir: d.DataDir, handleBump: d.handleKineBump}
}

// SetAside moves the control plane's datastore out of the way, and keeps it, so that the promotion for term can put the
// replica at its path. Sending the datastore to standbys (d.source) stays paused until [Dataset.Bump].
func (d *Dataset) SetAside(ctx context.Context, term uint64) error {
	d.source.Pause()
	d.source.SetDamaged(false) // any damage was in the file that is moved away
	if err := d.forgetEarlierClusterInstall(ctx, term); err != nil {
		return err
	}
	return d.store().setAside(ctx, term)
}

// Install moves the replicated identity and the replica to the paths at which the control plane reads them, and adapts
// the identity to this host where that is needed (kubeadm). It returns a description of the identity files that it set
// aside, or "" if there were none.
func (d *Dataset) Install(ctx context.Context, term uint64) (string, error) {
	description := ""
	if len(d.identity.Roots) > 0 {
		installed, err := files.Install(ctx, d.mirrorDir, d.identity)
		if err != nil {
			return "", err
		}
		description = describeAside(installed, files.AsideDir(d.mirrorDir))
	}
	if d.localize != nil {
		if err := d.localize(); err != nil {
			return "", err
		}
	}
	return description, d.store().install(ctx, term)
}

// describeAside describes the identity files that were moved to asideDir because the master no longer had them. It
// returns "" if there were none.
func describeAside(installed files.Installed, asideDir string) string {
	var parts []string
	if n := len(installed.Aside); n > 0 {
		more := ""
		if n > 1 {
			more = fmt.Sprintf(" and %d more", n-1)
		}
		parts = append(parts, fmt.Sprintf("put aside, since the master did not have it any more: %s%s, now in %s", installed.Aside[0], more, asideDir))
	}
	if installed.AsideErr != nil {
		parts = append(parts, "what the master did not have any more could not be put aside: "+installed.AsideErr.Error())
	}
	return strings.Join(parts, "; ")
}

// Bump makes the datastore's revision counter jump ahead in the promotion for term, so that no revision is used again
// that clients may have seen from an earlier master. contentTerm is the term of the master that the data came from. The
// jump is [kine.Gap] revisions for each term since then, which also covers any master in between whose writes were
// lost. An unknown or implausible contentTerm counts as the previous term. Bump ends the pause of d.source that
// [Dataset.SetAside] began.
func (d *Dataset) Bump(ctx context.Context, term, contentTerm uint64) error {
	if contentTerm == 0 || contentTerm >= term {
		contentTerm = term - 1
	}
	defer d.source.Resume() // also after an error: the revisions may be raised, and Bump is not called again then
	if err := d.forgetEarlierClusterJump(ctx, term); err != nil {
		return err
	}
	if err := d.store().bump(ctx, term, int64(term-contentTerm)*kine.Gap); err != nil {
		return err
	}
	d.jumped.Store(true)
	return d.bootRecord.renew() // the jump also covers what an earlier power cut lost, so BeforeStart needs no second one
}

// handleKineBump interprets the outcome of raising kine's revisions, and of the compaction that belongs to it.
// Unfinished work becomes [takeover.ErrContinue], so that the takeover calls the step again. If only the compaction
// failed, that is logged, the API server of a hot standby is stopped, and the result is nil.
func (d *Dataset) handleKineBump(ctx context.Context, result kine.Bumped, err error) error {
	if errors.Is(err, kine.ErrUnfinished) {
		return fmt.Errorf("%w: %w", takeover.ErrContinue, err)
	}
	if err != nil || result.Uncompacted == nil {
		return err
	}
	d.log.Error("the datastore could not be compacted, and is served with its history; `relevo doctor` checks its disk",
		"file", d.Path, "err", result.Uncompacted)
	if d.stopHotAPIServer != nil { // without the compaction, nothing makes the API server reload its cache
		d.stopHotAPIServer(ctx)
	}
	return nil
}

// CopyTerm returns the term of the master from which the replica was made, or 0 if there is no complete replica. The
// file alone proves nothing: a follower that is still waiting for a master has created an empty one.
func (d *Dataset) CopyTerm(ctx context.Context) (uint64, error) {
	notes, err := d.store().copyNotes(ctx)
	if errors.Is(err, fs.ErrNotExist) || (err == nil && !notes.Complete) {
		return 0, nil
	}
	return notes.Term, err
}

// DescribeOwn tells whether there is a datastore at the control plane's path, which promotion installed it, and from
// which term its data is. It reads that from the notes that relevo keeps in the datastore. If those cannot be read, or
// are of another cluster, only Exists is set. An empty file counts as no datastore.
func (d *Dataset) DescribeOwn(ctx context.Context) (takeover.OwnData, error) {
	if info, err := os.Stat(d.File()); err == nil && info.Size() == 0 {
		return takeover.OwnData{}, nil // the control plane would begin a new cluster in it
	}
	notes, err := d.store().ownNotes(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return takeover.OwnData{}, nil
	}
	if err != nil || notes.Cluster != d.cluster {
		return takeover.OwnData{Exists: true}, nil
	}
	return takeover.OwnData{Exists: true, InstalledBy: notes.Installed, ContentTerm: max(notes.Term, notes.Bumped)}, nil
}

// FreeSpace returns the free space and the size of the file system with the datastore.
func (d *Dataset) FreeSpace(context.Context) (free, total uint64, err error) {
	return storage.Space(d.store().directory())
}

// TryWrite tests the datastore's disk: it writes, syncs and deletes a file in the datastore's directory. A denied
// permission says nothing about the disk, and is no error.
func (d *Dataset) TryWrite(context.Context) error {
	path := filepath.Join(d.store().directory(), "relevo.probe")
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if errors.Is(err, fs.ErrPermission) {
		return nil
	}
	if err != nil {
		return err
	}
	_, err = f.Write(make([]byte, 64<<10)) // a smaller write might still fit on a full file system
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close(), os.Remove(path))
}

// OwnRevision returns the newest revision of the control plane's own datastore, or 0 if there is no such datastore.
func (d *Dataset) OwnRevision(ctx context.Context) (uint64, error) {
	head, err := d.store().ownHead(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	return uint64(head), wrapOwnError(err)
}

// OwnPosition returns the newest revision of the control plane's own datastore, how far it is compacted, and relevo's
// notes in it.
func (d *Dataset) OwnPosition(ctx context.Context) (revlog.Position, error) {
	position, err := d.store().ownPosition(ctx)
	return position, wrapOwnError(err)
}

// wrapOwnError adds to err that it concerns this host's own datastore. It returns nil for nil.
func wrapOwnError(err error) error {
	if err != nil {
		return fmt.Errorf("look at this host's own datastore: %w", err)
	}
	return nil
}
