// Package folder keeps the directory of backups: whether it may be written to, what its files are called, and which of
// them are this host's (index.go). It writes a file under a hidden name, and renames it last.
package folder

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/backup/retention"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/health/storage"
)

// Place describes where a directory lies.
type Place struct {
	Path  string        // without links
	Mount storage.Mount // under it
	Fstab string        // the text of /etc/fstab
	// Shared means that it lies on the file system of the system, or of relevo's state.
	Shared bool
	// WasApart means that it did not at an earlier backup.
	WasApart bool
}

// forDisks lists the directories below which disks are mounted.
var forDisks = []string{"/media", "/mnt", "/run/media"}

func isBelow(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

func placeOf(path string) Place {
	_, _ = os.ReadDir(path) // has an automount mount it
	fstab, _ := durable.ReadBounded("/etc/fstab", 1<<20)
	return Place{Path: storage.Resolve("/", path), Mount: storage.Under(path), Fstab: string(fstab)}
}

// Unmounted returns the mount point of a path whose disk is missing; "" = none is.
func Unmounted(path string) string { return placeOf(path).missingMountPoint() }

// missingMountPoint returns the directory at which a disk is missing; "" = none is.
func (p Place) missingMountPoint() string {
	for line := range strings.Lines(string(plaintext.Decode([]byte(p.Fstab)))) {
		f := strings.Fields(line)
		if len(f) < 2 || f[0][0] == '#' || !filepath.IsAbs(f[1]) {
			continue
		}
		if point := filepath.Clean(strings.ReplaceAll(f[1], `\040`, " ")); isBelow(p.Path, point) && !isBelow(p.Mount.Point, point) {
			return point
		}
	}
	// A desktop mounts a tmpfs at /media or /run, and the disks below it.
	meant := slices.ContainsFunc(forDisks, func(dir string) bool {
		return isBelow(p.Path, dir) && (!isBelow(p.Mount.Point, dir) || p.Mount.Point == dir && p.Mount.Kind == "tmpfs")
	})
	if meant || p.WasApart && p.Shared || p.Mount.Kind == "autofs" {
		return p.Path
	}
	return ""
}

// Warnings returns what a person should know of backups in this place.
func (p Place) Warnings() (out []string) {
	switch {
	case p.Mount.Kind == "tmpfs" || p.Mount.Kind == "ramfs":
		out = append(out, p.Path+" lies in memory, so the backup is gone after a boot")
	case p.Shared:
		out = append(out, p.Path+" lies on this host's own disk, and is lost with it: copy the backup elsewhere")
	}
	return out
}

// OnSameDisk reports whether a path lies below the same mount point.
func (p Place) OnSameDisk(path string) bool { return isBelow(path, p.Mount.Point) }

// Folder is one that this process alone writes to.
type Folder struct {
	Place
	owner string // see api.Backups
	lock  *os.File
}

// Open checks and locks a directory. It makes the last part of its path if that is missing. dataDir has relevo's state.
func Open(path, dataDir, owner string, wasApart bool) (*Folder, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	p := placeOf(path)
	p.WasApart = wasApart
	p.Shared = p.Mount.Where == storage.Under("/").Where || p.Mount.Where == storage.Under(dataDir).Where
	if point := p.missingMountPoint(); point != "" {
		return nil, fmt.Errorf("no disk is mounted at %s, so a backup would fill this host's own: plug it in and mount it; `lsblk -f` shows the disks", point)
	}
	if err = os.Mkdir(p.Path, 0o700); err == nil {
		err = durable.SyncDir(filepath.Dir(p.Path))
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, withRemedy(fmt.Errorf("make the folder for backups: %w", err))
	}
	lock, err := os.OpenFile(p.Path, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return nil, fmt.Errorf("open the folder for backups: %w", err)
	}
	// Any other error means a file system without locks, such as NFS for a directory.
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		lock.Close()
		return nil, fmt.Errorf("%w in %s: `journalctl -t relevo-backup -f` shows how far it is", ErrBusy, p.Path)
	}
	return &Folder{Place: p, owner: owner, lock: lock}, nil
}

// ErrBusy means that another process has the directory.
var ErrBusy = errors.New("another backup is being written")

// Close unlocks the directory.
func (f *Folder) Close() error { return f.lock.Close() }

const makeRoom = "make room there, or lower backup.keep " + api.InConfig + " and type `sudo relevo backup prune`; with --dry-run it shows why each backup is kept"

func withRemedy(err error) error {
	for code, advice := range map[syscall.Errno]string{
		unix.ENOSPC: makeRoom,
		unix.EDQUOT: makeRoom,
		unix.EFBIG:  "a file on FAT ends at 4 GB: format the disk as exFAT or ext4",
		unix.EROFS:  "mount the disk writable; if it became read-only by itself, check it with fsck",
		unix.EIO:    "the disk was pulled, or it fails: `sudo dmesg | tail` shows which",
	} {
		if errors.Is(err, code) {
			return fmt.Errorf("%w: %s", err, advice)
		}
	}
	return err
}

// checkMounted refuses a path that no longer leads to the directory that Open checked.
func (f *Folder) checkMounted() error {
	opened, err := f.lock.Stat()
	if err != nil {
		return withRemedy(err)
	}
	if now, err := os.Stat(f.Path); err != nil || !os.SameFile(opened, now) {
		return fmt.Errorf("%s was unmounted or replaced meanwhile: mount its disk, and run the command again", f.Path)
	}
	return nil
}

// Part is a file that is no backup yet.
type Part struct {
	*os.File
	Spare    int64 // bytes of the disk that it leaves to backups of the cluster
	folder   *Folder
	unsynced int
	hash     hash.Hash
	written  int64
}

// Create begins a file. It replaces what an interrupted backup of this host has left.
func (f *Folder) Create() (*Part, error) {
	if err := f.checkMounted(); err != nil {
		return nil, err
	}
	path := filepath.Join(f.Path, hiddenPrefix+f.owner+".part")
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, withRemedy(err)
	}
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, withRemedy(err)
	}
	return &Part{File: file, folder: f, hash: sha256.New()}, nil
}

const (
	// flushEvery bytes go to the disk, so that a slow stick does not fill the board's memory.
	flushEvery = 8 << 20
	// spareRoom stays free on a disk that the cluster needs, too.
	spareRoom = 256 << 20
	// kubeletShare is the percentage of such a disk that the data of applications leaves free. By default a kubelet
	// evicts pods below 15.
	kubeletShare = 17
)

func (p *Part) Write(b []byte) (int, error) {
	if p.unsynced == 0 || p.Spare > 0 {
		if err := p.checkRoom(); err != nil {
			return 0, withRemedy(err)
		}
	}
	n, err := p.File.Write(b)
	p.hash.Write(b[:n])
	p.written += int64(n)
	if p.unsynced += n; err == nil && p.unsynced >= flushEvery {
		return n, p.Flush()
	}
	return n, withRemedy(err)
}

func (p *Part) checkRoom() error {
	var s unix.Statfs_t
	if unix.Fstatfs(int(p.Fd()), &s) != nil || s.Blocks == 0 { // some shares do not tell
		return nil
	}
	return p.checkFree(int64(s.Bavail)*int64(s.Bsize), int64(s.Blocks)*int64(s.Bsize))
}

func (p *Part) checkFree(free, total int64) error {
	if p.folder.Shared {
		reserve := int64(spareRoom)
		if p.Spare > 0 {
			reserve = max(reserve, total/100*kubeletShare)
		}
		if free -= reserve; free < 0 {
			return fmt.Errorf("write to %s: the last %d MB of this host's own disk stay free: %w", p.folder.Path, reserve>>20, unix.ENOSPC)
		}
	}
	if free < p.Spare {
		return fmt.Errorf("write to %s: the last %d MB stay free for backups of the cluster: %w", p.folder.Path, p.Spare>>20+1, unix.ENOSPC)
	}
	return nil
}

// Flush brings all to the disk, and has the kernel forget it: what is read then comes from the disk.
func (p *Part) Flush() error {
	p.unsynced = 0
	if err := p.Sync(); err != nil {
		return withRemedy(err)
	}
	_ = unix.Fadvise(int(p.Fd()), 0, 0, unix.FADV_DONTNEED) // advice only
	return nil
}

// IsPrivate reports whether only this user can read the file. FAT and exFAT give all files the mode and the owner of
// their mount options, and so do some network shares.
func (p *Part) IsPrivate() (bool, error) {
	info, err := p.Stat()
	if err != nil {
		return false, withRemedy(err)
	}
	return info.Mode().Perm()&0o077 == 0 && int(info.Sys().(*syscall.Stat_t).Uid) == os.Geteuid(), nil
}

// Discard removes the file, unless it was published.
func (p *Part) Discard() {
	p.Close()
	os.Remove(p.Name())
}

// Publish gives the file its name, which must be free, and returns its record for the index.
func (p *Part) Publish(name string) (retention.File, error) {
	if err := p.Close(); err != nil && !errors.Is(err, os.ErrClosed) { // closed by a try with another name
		return retention.File{}, withRemedy(err)
	}
	path := filepath.Join(p.folder.Path, name)
	if err := renameNoReplace(p.Name(), path); err != nil {
		return retention.File{}, withRemedy(fmt.Errorf("create %s: %w", name, err))
	}
	return retention.File{Name: name, Bytes: p.written, SHA256: hex.EncodeToString(p.hash.Sum(nil))}, withRemedy(durable.SyncRenamed(path))
}

// renameNoReplace fails if to exists. A lock does not keep other hosts out of a network share.
func renameNoReplace(from, to string) error {
	err := unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_NOREPLACE)
	if !errors.Is(err, unix.EINVAL) && !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	// NFS and some FUSE file systems lack the flag. An exclusive create reserves the name there.
	reserved, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	reserved.Close()
	return os.Rename(from, to)
}
