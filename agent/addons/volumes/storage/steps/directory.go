package steps

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	backupdir "relevo.dev/relevo/agent/addons/backup/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/agent/util/durable"
)

// dataDir returns the directory that the workload's pods mount.
func (t *task) dataDir() string { return filepath.Join(t.dir, "data") }

// exists reports whether a path leads to something. A broken link does not.
func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// isSymlink reports whether a path is a symbolic link.
func isSymlink(path string) bool {
	_, err := os.Readlink(path)
	return err == nil
}

// checkDisk returns an existing directory on the disk that has, or will have, the data. It fails if that disk is not
// mounted, or if the workload is on another disk than args.Disk.
func (t *task) checkDisk() (string, error) {
	wantedTarget := ""
	if t.args.Disk != "" {
		wantedTarget = Dir(t.args.Name, t.args.Disk)
	}
	// On a disk that the operator has chosen, t.dir is a symbolic link to the real directory.
	linkTarget, _ := os.Readlink(t.dir)
	switch {
	case linkTarget != "" && !exists(t.dir):
		return "", unmountedError(linkTarget)
	case exists(t.dir) && wantedTarget != "" && linkTarget != wantedTarget:
		return "", fmt.Errorf("%s has a directory on this host already, at %s and not on %s: if that has only copies, delete it, and the next copy is a full one",
			t.args.Name, t.dir, t.args.Disk)
	case wantedTarget != "" && exists(t.dir): // Somebody may have created the directory while its disk was away.
		return t.dir, checkMounted(t.args.Disk)
	case exists(t.dir):
		return t.dir, nil
	}
	// The workload has no directory here yet, so check the place where it will be created.
	dir := cmp.Or(t.args.Disk, t.host.Root)
	if err := checkMounted(dir); err != nil {
		return "", err
	}
	if t.args.Disk == "" && !exists(t.host.Root) { // Root is created with the first workload, on its parent's disk.
		return filepath.Dir(t.host.Root), nil
	}
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return "", fmt.Errorf("there is no directory %s: is the disk mounted?", dir)
	}
	return dir, nil
}

// checkMounted fails if a directory lies where a disk should be mounted, and none is.
func checkMounted(dir string) error {
	if point := backupdir.Unmounted(dir); point != "" {
		return fmt.Errorf("no disk is mounted at %s, so the data would go to the system disk: is the disk mounted? `lsblk -f` shows it", point)
	}
	return nil
}

// ensureDir creates the workload's directory, or on another disk a directory and a link to it. A link whose disk is
// missing is never replaced, or the data would go to the system disk.
func (t *task) ensureDir() error {
	if _, err := t.checkDisk(); err != nil {
		return err
	}
	if exists(t.dir) {
		return nil
	}
	if err := os.MkdirAll(t.host.Root, 0o700); err != nil {
		return err
	}
	if t.args.Disk == "" { // The operator has chosen no other disk.
		return os.Mkdir(t.dir, 0o700)
	}
	if err := os.MkdirAll(Dir(t.args.Name, t.args.Disk), 0o700); err != nil {
		return err
	}
	if err := os.Symlink(Dir(t.args.Name, t.args.Disk), t.dir); err != nil {
		return err
	}
	return durable.Sync(t.host.Root)
}

// makeDataDir creates the data directory and the subdirectories in args.Data, and gives them to the workload's user.
func (t *task) makeDataDir(context.Context) error {
	if err := t.ensureDir(); err != nil {
		return err
	}
	if err := os.Mkdir(t.dataDir(), 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	root, err := os.OpenRoot(t.dataDir()) // Links that the application has put there must not lead root outside.
	if err != nil {
		return err
	}
	defer root.Close()
	for _, name := range append([]string{"."}, t.args.Data.Folders...) {
		if err := root.MkdirAll(name, 0o750); err != nil {
			return err
		}
		for ; ; name = filepath.Dir(name) { // MkdirAll may have created its parents too, up to the data directory.
			if err := root.Lchown(name, t.args.Data.UID, t.args.Data.GID); err != nil {
				return err
			}
			if name == "." {
				break
			}
		}
	}
	return mirror.SyncFileSystem(t.dir)
}

// purge deletes the workload's directory with all data and copies; with args.OnlyIfEmpty, only if it contains no file.
// A protected namespace keeps its "data" subdirectory, which holds links to the volumes that were moved out.
func (t *task) purge(ctx context.Context) error {
	t.endTrace()
	if _, err := os.Lstat(t.dir); err != nil { // There is nothing to delete.
		return nil
	}
	dir, err := filepath.EvalSymlinks(t.dir)
	if err != nil {
		// The link is broken. checkDisk explains which disk is missing.
		_, err = t.checkDisk()
		return err
	}
	if points := mountsBelow(dir); len(points) > 0 {
		return fmt.Errorf("another file system is mounted at %s, and would be emptied: unmount it first", points[0])
	}
	if t.args.OnlyIfEmpty {
		summary, err := mirror.Measure(ctx, dir)
		if err != nil {
			return err
		}
		if summary.Files > 0 { // The master is only tidying up after failed work, so keeping them is no failure.
			return nil
		}
	}
	entries, err := os.ReadDir(dir)
	keepData := isNamespace(t.args.Name) && exists(t.dataDir()) // Pods may still follow the links in it.
	for _, e := range entries {
		if e.Name() != "data" || !keepData {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	if err == nil && !keepData {
		err = os.Remove(t.dir)
		// If t.dir was a link to another disk, its empty target remains. That may be a mount point, and then stays.
		_ = os.Remove(dir)
	}
	return err
}

// discard deletes the set-aside directory args.Aside.
func (t *task) discard(context.Context) error {
	if !strings.HasPrefix(t.args.Aside, AsidePrefix) { // The other valid names stand for data that may be in use.
		return fmt.Errorf("%.50q is no data that was put aside", t.args.Aside)
	}
	if _, err := t.checkDisk(); err != nil {
		return err
	}
	dir, err := filepath.EvalSymlinks(t.dir)
	if err != nil {
		return err
	}
	dir = filepath.Join(dir, t.args.Aside)
	if points := mountsBelow(dir); len(points) > 0 {
		return fmt.Errorf("another file system is mounted at %s, and would be emptied: unmount it first", points[0])
	}
	return os.RemoveAll(dir)
}

// readJSON decodes a JSON file of up to 64 kB.
func readJSON(path string, into any) error {
	text, err := durable.ReadBounded(path, 64<<10)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

// writeJSON replaces a file by the JSON of a value, atomically and durably.
func writeJSON(path string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return durable.Replace(path, text, 0o600)
}

// renameDurably renames a file or directory, and syncs both parent directories.
func renameDurably(from, to string) error {
	return durable.Rename(from, to)
}
