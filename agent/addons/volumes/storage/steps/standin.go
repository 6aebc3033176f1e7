package steps

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health/storage"
)

const (
	// noteFile is all that a stand-in has below its mount.
	noteFile = "MOVED-BY-RELEVO.txt"
	// unreadableKind is the type of the mount that fails a backup.
	unreadableKind = "fuse.relevo"
)

// mountAt returns the mount whose point is a path, and whether there is one. It does not ask that file system.
func mountAt(path string) (storage.Mount, bool) {
	mount := storage.Under(path)
	return mount, !isSymlink(path) && mount.Point == storage.Resolve("/", path)
}

// isStandIn reports whether a path that is known to have had a stand-in still has it.
func isStandIn(path string) bool {
	_, mounted := mountAt(path)
	return mounted || (isDir(path) && exists(filepath.Join(path, noteFile)))
}

// sparePath returns the name under which the next thing at a path is prepared.
func sparePath(path string) string {
	return filepath.Join(filepath.Dir(path), fmt.Sprintf(".relevo-%x", xxhash.Sum64String(path)))
}

// removeBare deletes a link, or a stand-in without its mount. It cannot delete data, since it descends into nothing.
func removeBare(path string) error {
	if isDir(path) {
		_ = os.Remove(filepath.Join(path, noteFile)) // If it stays, so does the directory.
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// makeStandIn creates the directory for a mount, with its note.
func makeStandIn(path, name string) error {
	note := "relevo mounts a volume of " + api.AppSubject(name) + " here. If you can read this, that mount is missing: " +
		"type `sudo systemctl start relevo-volumes`. A container needs a recursive bind mount.\n"
	return errors.Join(os.Mkdir(path, 0o755), os.WriteFile(filepath.Join(path, noteFile), []byte(note), 0o644))
}

// isBareStandIn reports whether a directory has nothing but the note of a stand-in.
func isBareStandIn(path string) bool {
	entries, _ := os.ReadDir(path) // What cannot be read is none.
	return len(entries) == 1 && entries[0].Name() == noteFile
}

// placeStandIn puts the directory for a mount in the place of a link, or of nothing.
func placeStandIn(path, name string) error {
	if isStandIn(path) {
		return nil
	}
	spare := sparePath(path)
	if err := errors.Join(removeBare(spare), makeStandIn(spare, name)); err != nil {
		return err
	}
	how := uint(unix.RENAME_NOREPLACE)
	if isSymlink(path) {
		how = unix.RENAME_EXCHANGE
	}
	return errors.Join(unix.Renameat2(unix.AT_FDCWD, spare, unix.AT_FDCWD, path, how), removeBare(spare))
}

// replaceStandIn puts a link in the place of a stand-in.
func replaceStandIn(path, target string) error {
	spare := sparePath(path)
	if err := errors.Join(removeBare(spare), os.Symlink(target, spare), unmount(path)); err != nil {
		return err
	}
	return errors.Join(unix.Renameat2(unix.AT_FDCWD, spare, unix.AT_FDCWD, path, unix.RENAME_EXCHANGE), removeBare(spare))
}

// removeStandIn deletes a stand-in, and leaves anything else alone.
func removeStandIn(path string) error {
	if !isStandIn(path) {
		return nil
	}
	if err := unmount(path); err != nil {
		return err
	}
	return removeBare(path)
}

// unmount detaches all mounts at a path. A backup that is reading one finishes with it.
func unmount(path string) error {
	for {
		if _, mounted := mountAt(path); !mounted {
			return nil
		}
		if err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
			return fmt.Errorf("unmount %s: %w", path, err)
		}
	}
}

// mountDir shows a directory at a stand-in, unless that does already.
func (h Host) mountDir(path, dir string, writable bool) error {
	wanted, err := os.Stat(dir)
	if err != nil {
		return err
	}
	var present unix.Statfs_t
	if shown, err := os.Stat(path); err == nil && os.SameFile(shown, wanted) && unix.Statfs(path, &present) == nil {
		if writable || present.Flags&unix.ST_RDONLY != 0 {
			return nil
		}
	}
	next, err := h.newMount(func(at string) error {
		if err := unix.Mount(dir, at, "", unix.MS_BIND, ""); err != nil || writable {
			return err
		}
		return unix.Mount("", at, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY|unix.MS_NOSUID|unix.MS_NODEV, "")
	})
	if err != nil {
		return fmt.Errorf("mount %s: %w", dir, err)
	}
	defer next.Close()
	floor, _ := h.newFloor() // A kernel without FUSE can still show the data.
	defer floor.Close()
	return h.replaceMount(path, next, floor)
}

// mountUnreadable makes each access to a stand-in fail.
func (h Host) mountUnreadable(path string) error {
	if mount, mounted := mountAt(path); mounted && mount.Kind == unreadableKind {
		return nil
	}
	floor, err := h.newFloor()
	if err != nil { // Old files must not pass for the newest.
		return errors.Join(err, unmount(path))
	}
	defer floor.Close()
	return h.replaceMount(path, nil, floor)
}

// newFloor returns a detached mount that nobody can read. No mode would stop root, but the kernel refuses it a FUSE mount of
// another user, and needs no server for that. Programs that list mounts, such as df, pass over it as over a desktop's.
func (h Host) newFloor() (*os.File, error) {
	const device = "/dev/fuse"
	_ = unix.Mknod(device, unix.S_IFCHR|0o600, int(unix.Mkdev(10, 229))) // Only a container lacks it.
	fuse, err := unix.Open(device, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", device, err)
	}
	defer unix.Close(fuse)
	// No account has this ID. The mount's own user would get an error from df too, and monitors often run as nobody.
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=65535,group_id=65535", fuse)
	return h.newMount(func(at string) error {
		return unix.Mount("data-is-on-another-host", at, unreadableKind, unix.MS_RDONLY|unix.MS_NOSUID|unix.MS_NODEV, options)
	})
}

// newMount has a mount made elsewhere, and returns it detached. A flag that is set at its final place would not reach the
// other mount namespaces.
func (h Host) newMount(mount func(at string) error) (detached *os.File, err error) {
	staging := filepath.Join(h.Run, "old-paths.mount")
	if err := errors.Join(unmount(staging), os.MkdirAll(staging, 0o700)); err != nil {
		return nil, err
	}
	if err = mount(staging); err == nil {
		detached, err = cloneMount(staging, 0)
	}
	return detached, errors.Join(err, unmount(staging))
}

// cloneMount returns a detached bind mount of a path. flags is 0 or AT_RECURSIVE.
func cloneMount(path string, flags uint) (*os.File, error) {
	tree, err := unix.OpenTree(unix.AT_FDCWD, path, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|flags)
	if err != nil {
		return nil, &fs.PathError{Op: "open_tree", Path: path, Err: err}
	}
	return os.NewFile(uintptr(tree), path), nil
}

// replaceMount is [swapMount] for this host's own namespace.
func (h Host) replaceMount(path string, next, floor *os.File) error {
	table, err := storage.ReadTable(storage.OwnTable)
	if err := errors.Join(err, h.noteIdentity(path), os.RemoveAll(h.spreadPath(path))); err != nil {
		return err
	}
	if err := swapMount(path, table.Stack(storage.Resolve("/", path)), next, floor); err != nil {
		return fmt.Errorf("mount on %s: %w", path, err)
	}
	return nil
}

// countAboveFloor returns how many mounts of a stack lie above its highest floor; all if it has none.
func countAboveFloor(stack []storage.Mount) (above int, hasFloor bool) {
	for i, mount := range slices.Backward(stack) {
		if mount.Kind == unreadableKind {
			return len(stack) - 1 - i, true
		}
	}
	return len(stack), false
}

// swapMount makes next the mount at a path, which has a stack; with nil it leaves the path unreadable. Below the data
// always lies a floor that nobody can read, so a backup that comes between two mounts fails, and does not take the volume
// for empty. From Linux 6.5 a mount can go beneath another, and there is no such moment. floor is nil without FUSE.
func swapMount(path string, stack []storage.Mount, next, floor *os.File) error {
	attach := func(mount *os.File, flags int) error {
		return moveMount(int(mount.Fd()), "", unix.AT_FDCWD, path, unix.MOVE_MOUNT_F_EMPTY_PATH|flags)
	}
	detach := func() error { return unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) }
	if offFloor && next != nil {
		floor = nil
	}
	above, hasFloor := countAboveFloor(stack)
	if !hasFloor && floor != nil && above == 1 {
		hasFloor = attach(floor, moveBeneath) == nil
	}
	if hasFloor && above == 1 && next != nil && attach(next, moveBeneath) == nil {
		return detach()
	}
	// Nothing may stay below the new mount: it would keep its directory from being deleted, or go along with that.
	for range above {
		if err := detach(); err != nil {
			return err
		}
	}
	if !hasFloor && floor != nil {
		if err := attach(floor, 0); err != nil {
			return err
		}
	}
	if next == nil {
		return nil
	}
	return attach(next, 0)
}

const moveBeneath = 0x200 // MOVE_MOUNT_BENEATH

// moveMount is a variable so that a test can play an older kernel.
var moveMount = unix.MoveMount

// remountedPath returns the file that names the directory which a running pod may still mount through an old path. No such
// pod outlasts a boot, a move or a restore.
func (h Host) remountedPath(oldPath string) string {
	return filepath.Join(h.Run, fmt.Sprintf("old-paths.%x", xxhash.Sum64String(oldPath)))
}

func inodeOf(path string) string {
	var stat unix.Stat_t
	_ = unix.Stat(path, &stat) // 0 is that of no directory.
	return fmt.Sprint(stat.Ino)
}

func (h Host) noteRemounted(oldPath, dir string) error {
	return os.WriteFile(h.remountedPath(oldPath), []byte(inodeOf(dir)), 0o600)
}

func (h Host) isRemounted(oldPath, dir string) bool {
	noted, _ := os.ReadFile(h.remountedPath(oldPath)) // Most have none.
	return string(noted) == inodeOf(dir)
}

// identitiesDir has a file with the [identityOf] each stand-in's own directory. It is in memory, since the fence of a
// volume reads it while a disk may hang.
func (h Host) identitiesDir() string { return filepath.Join(h.Run, "stand-ins") }

func (h Host) noteIdentity(path string) error {
	file := filepath.Join(h.identitiesDir(), fmt.Sprintf("%x", xxhash.Sum64String(path)))
	identity := filepath.Join(identityOf(filepath.Dir(path)), filepath.Base(path))
	if err := os.MkdirAll(h.identitiesDir(), 0o700); err != nil {
		return err
	}
	return os.WriteFile(file, []byte(identity), 0o600)
}

func (h Host) standInIdentities() (identities []string) {
	entries, _ := os.ReadDir(h.identitiesDir()) // Most hosts have none.
	for _, entry := range entries {
		if identity, err := os.ReadFile(filepath.Join(h.identitiesDir(), entry.Name())); err == nil {
			identities = append(identities, string(identity))
		}
	}
	return identities
}

// showsStandIn reports whether a process has a mount only because it sees the parent of a stand-in, as a backup or a
// monitor does. all has the mounts of that process.
func showsStandIn(mount storage.Bind, all []storage.Bind, identities []string) bool {
	found := false
	stacked := 0
	for _, other := range all {
		if other.Kind == unreadableKind {
			continue
		}
		if other.Point == mount.Point {
			stacked++
		} else if isBelow(mount.Point, other.Point) {
			below := other.Device + filepath.Join("/", other.Root, strings.TrimPrefix(mount.Point, other.Point))
			found = found || slices.Contains(identities, below)
		}
	}
	return found && stacked == 1 // Otherwise the pod has a volume of its own there.
}
