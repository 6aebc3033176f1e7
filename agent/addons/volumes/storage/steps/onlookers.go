package steps

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/health/storage"
)

// A container with private mounts, as after `docker run -v`, gets no mount that the host makes later. It would find a
// bare stand-in, or keep a directory that relevo is about to delete, and its `rsync --delete` would empty the mirror. So
// relevo repeats each change of a stand-in in such a mount namespace.

// onlooker is a place at which a process in another mount namespace has the parent of an old path.
type onlooker struct {
	pid    int
	dir    string          // the parent, as that process names it
	parent storage.Mount   // on which that lies
	stack  []storage.Mount // at the old path, the lowest first
}

func (o onlooker) proc(name string) string { return fmt.Sprintf("/proc/%d/%s", o.pid, name) }

func (o onlooker) String() string {
	name, _ := os.ReadFile(o.proc("comm")) // It may have ended.
	return fmt.Sprintf("the process %d (%s)", o.pid, strings.TrimSpace(string(name)))
}

func (o onlooker) runs() bool {
	_, err := os.Readlink(o.proc("ns/mnt"))
	return err == nil
}

// findOnlookers returns those of a path, with one process for each namespace.
func findOnlookers(path string) (all []onlooker) {
	own, _ := os.Readlink("/proc/self/ns/mnt")
	seen := map[string]bool{own: true}
	parent := identityOf(filepath.Dir(path))
	pids := processes()
	slices.Sort(pids) // The first of a container tends to outlive the others.
	for _, pid := range pids {
		o := onlooker{pid: pid}
		namespace, err := os.Readlink(o.proc("ns/mnt"))
		if err != nil || seen[namespace] {
			continue
		}
		table, _ := storage.ReadTable(o.proc("mountinfo"))
		seen[namespace] = table.Find("/").Point != "" // Otherwise it has ended, or is in a chroot.
		for _, dir := range placesOf(parent, table) {
			o.dir = dir
			o.parent = table.Find(dir)
			o.stack = table.Stack(filepath.Join(dir, filepath.Base(path)))
			all = append(all, o)
		}
	}
	return all
}

// placesOf returns the paths under which a table has the directory with an [identityOf], and no other mount hides it.
func placesOf(identity string, table storage.Table) (dirs []string) {
	for _, m := range table {
		root := storage.DeviceOf(m) + m.Root
		if !isBelow(identity, root) {
			continue
		}
		dir := filepath.Join(m.Mountpoint, strings.TrimPrefix(identity, root))
		if top := table.Find(dir); top.Point == m.Mountpoint && top.Device()+top.Root == root && !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// needs reports whether an onlooker has to get the host's mount. A mount that it has made for itself stays.
func (o onlooker) needs(host storage.Mount) bool {
	if len(o.stack) == 0 {
		return true
	}
	above, hasFloor := countAboveFloor(o.stack)
	top := o.stack[len(o.stack)-1]
	switch {
	case above == 0:
		return host.Kind != unreadableKind
	case above > 1, !IsManagedPath(top.Root), top.Device() == host.Device() && top.Root == host.Root:
		return false
	}
	// Release 9 made no floor. In a pod such a mount may just as well be its own volume.
	groups, _ := os.ReadFile(o.proc("cgroup"))
	return hasFloor || !strings.Contains(string(groups), "kubepods")
}

// spreadMount gives all onlookers the mount at a stand-in, once after each change.
func (h Host) spreadMount(path string) (failures error) {
	if exists(h.spreadPath(path)) || offSpreading {
		return nil
	}
	mount, mounted := mountAt(path)
	if !mounted {
		return nil
	}
	for _, o := range findOnlookers(path) {
		if !o.needs(mount) {
			continue
		}
		if err := h.mountFor(o, path, mount); err != nil {
			failures = errors.Join(failures, fmt.Errorf("mount it for %s: %w; restart its container", o, err))
		}
	}
	if failures != nil {
		return failures
	}
	return os.WriteFile(h.spreadPath(path), nil, 0o600)
}

// spreadPath returns the file that exists while all onlookers have the present mount of a stand-in. A container that
// starts later gets it along with the parent.
func (h Host) spreadPath(path string) string { return h.remountedPath(path) + ".spread" }

func (h Host) mountFor(o onlooker, path string, mount storage.Mount) (err error) {
	var next *os.File
	if mount.Kind != unreadableKind {
		if next, err = cloneMount(path, 0); err != nil {
			return err
		}
		defer next.Close()
	}
	floor, _ := h.newFloor() // The host has reported that, if it needs one.
	defer floor.Close()
	if err := errors.Join(o.restrict(next), o.restrict(floor)); err != nil {
		return err
	}
	parent := storage.Resolve("/", filepath.Dir(path))
	err = o.enter(parent, func() error { return swapMount(filepath.Base(path), o.stack, next, floor) })
	if errors.Is(err, unix.EINVAL) && hasOnlyStandIns(o.pid, o.dir) && hasOnlyStandIns(os.Getpid(), parent) {
		return o.cover(parent)
	}
	return err
}

// cover mounts the parent anew, with its stand-ins. A container with a user namespace has the mounts locked with which it
// has started, and those below the cover no longer matter.
func (o onlooker) cover(parent string) error {
	tree, err := cloneMount(parent, unix.AT_RECURSIVE)
	if err != nil {
		return err
	}
	defer tree.Close()
	if err := o.restrict(tree); err != nil {
		return err
	}
	return o.enter(parent, func() error {
		return unix.MoveMount(int(tree.Fd()), "", unix.AT_FDCWD, ".", unix.MOVE_MOUNT_F_EMPTY_PATH)
	})
}

// hasOnlyStandIns reports whether a process has no other mounts inside a directory, which a cover would hide or hand out.
func hasOnlyStandIns(pid int, dir string) bool {
	return !slices.ContainsFunc(storage.Binds(pid), func(m storage.Bind) bool {
		return m.Point != dir && isBelow(m.Point, dir) && m.Kind != unreadableKind && !IsManagedPath(m.Root)
	})
}

// restrict keeps a detached mount from giving the onlooker more than it had, and its later changes from reaching the host.
func (o onlooker) restrict(mount *os.File) error {
	if mount == nil {
		return nil
	}
	attr := unix.MountAttr{Attr_set: unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NODEV, Propagation: unix.MS_PRIVATE}
	if o.parent.ReadOnly() {
		attr.Attr_set |= unix.MOUNT_ATTR_RDONLY
	}
	return os.NewSyscallError("mount_setattr, which needs Linux 5.12", unix.MountSetattr(int(mount.Fd()), "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE, &attr))
}

// enter runs f in the onlooker's namespace and directory, which has to be the host's directory parent. So no link in a
// container leads a mount elsewhere.
func (o onlooker) enter(parent string, f func() error) error {
	namespace, err := os.Open(o.proc("ns/mnt"))
	if err != nil {
		return err
	}
	defer namespace.Close()
	dir, err := os.OpenFile(o.proc("root")+o.dir, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	found, errFound := dir.Stat()
	wanted, errWanted := os.Stat(parent)
	if errFound != nil || errWanted != nil || !os.SameFile(found, wanted) {
		return errors.Join(fmt.Errorf("its %s has changed", o.dir), errFound, errWanted)
	}
	return onDisposableThread(func() error {
		if err := unix.Unshare(unix.CLONE_FS); err != nil {
			return os.NewSyscallError("unshare", err)
		}
		if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNS); err != nil {
			return os.NewSyscallError("setns", err)
		}
		if err := dir.Chdir(); err != nil {
			return err
		}
		return f()
	})
}

// onDisposableThread runs f on a thread that ends with it.
func onDisposableThread(f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() != unix.Getpid() {
			done <- f()
			return
		}
		// The main thread never ends, and /proc/self shows its mounts. While it is locked, the next try gets another.
		defer runtime.UnlockOSThread()
		done <- onDisposableThread(f)
	}()
	return <-done
}

// checkOnlookers fails if a directory has an onlooker that would not get the mounts of its stand-in.
func checkOnlookers(dir string) error {
	for _, o := range findOnlookers(dir) {
		if o.parent.Propagates() {
			continue
		}
		mount, err := cloneMount(dir, 0)
		if err == nil {
			err = errors.Join(o.restrict(mount), o.enter(filepath.Dir(dir), func() error { return nil }), mount.Close())
		}
		if err != nil && o.runs() {
			return fmt.Errorf("%s would find %s empty, since relevo cannot mount it there (%w): stop it, or start its container with `-v …:rslave`", o, dir, err)
		}
	}
	return nil
}
