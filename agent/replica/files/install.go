package files

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/util/durable"
)

// Installed describes what Install did.
type Installed struct {
	Written  int      // files and links that were missing or different
	Aside    []string // files that the master does not have, moved to AsideDir
	AsideErr error    // why further files that the master does not have could not be moved
}

// oldestModTime is the modification time of installed files that the control plane also keeps in its datastore. The
// control plane takes the newer of the two versions, and the datastore's must win: the replica belongs to these files,
// and may hold a newer version that the master would have written to them at its next start. No time in the datastore
// is older than this one, even if it comes from a board whose clock started at 1970.
var oldestModTime = time.Unix(0, 0)

// Install writes the standby's copy of the identity in dir to its real paths on this host, with owners and modes, by
// atomic renames. It changes nothing unless the copy is complete. The first version of each file that it replaces is
// saved in AsideDir, because that may be the only copy of this host's own file. Files that the master does not have are
// left alone, except for those that the control plane would apply, which are moved to AsideDir. Install may be called
// again at any time.
func Install(ctx context.Context, dir string, spec Spec) (Installed, error) {
	defer pin(dir)()
	man, err := loadVerified(dir, spec.Roots)
	if err != nil {
		return Installed{}, fmt.Errorf("install the identity: %w", err)
	}
	var result Installed
	if err := man.installAliases(); err != nil {
		return result, fmt.Errorf("install the identity: %w", err)
	}
	entries := man.Entries
	for _, k := range man.Kept { // files that recently vanished on the master, perhaps by accident
		entries = append(entries, k.Entry)
	}
	// A file that would make the control plane act at once goes to a waiting path instead; see Spec.Hidden.
	for i := range entries {
		entries[i].Path = cmp.Or(spec.Hidden[entries[i].Path], entries[i].Path)
	}
	var written atomic.Int64
	install := func(e *Entry) error {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("install the identity: %w", err)
		}
		root := cmp.Or(rootOf(e.Path, spec.Roots), rootOf(e.Path, man.More), e.Path)
		base := spec.installBase(e, root)
		wrote, err := installEntry(dir, e, base)
		// The control plane also keeps these files in its datastore, and takes the newer version. The datastore's must
		// win.
		if err == nil && e.Kind == kindFile && rootOf(e.Path, spec.Stored) != "" {
			err = resetModTime(e.Path, base)
		}
		if err != nil {
			return fmt.Errorf("install %s: %w", e.Path, err)
		}
		if wrote {
			written.Add(1)
		}
		return nil
	}
	err = installAll(entries, install)
	result.Written = int(written.Load())
	if err != nil {
		return result, err
	}
	result.Aside, result.AsideErr = moveExtras(dir, spec, entries)
	return result, nil
}

// parallelFiles is how many files are installed at once. Each file waits for the disk up to five times, and the file
// system serves all waiting writers with one flush.
const parallelFiles = 16

// installAll calls install for the directories and links in their order, and then for the files in parallel.
func installAll(entries []Entry, install func(*Entry) error) error {
	// Files with the same name are installed one after the other, because a linked directory may make them the same
	// file.
	byName := map[string][]*Entry{}
	for i := range entries {
		e := &entries[i]
		if e.Kind == kindFile {
			name := filepath.Base(e.Path)
			byName[name] = append(byName[name], e)
		} else if err := install(e); err != nil {
			return err
		}
	}
	var group errgroup.Group
	group.SetLimit(parallelFiles)
	for _, sameName := range byName {
		group.Go(func() error {
			for _, e := range sameName {
				if err := install(e); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return group.Wait()
}

// resetModTime sets a file's modification time to 1970, so that the control plane prefers the version in its datastore,
// and waits for the disk. It follows no link out of base.
func resetModTime(path, base string) error {
	root, err := os.OpenRoot(base)
	if err != nil {
		return err
	}
	defer root.Close()
	rel, err := filepath.Rel(root.Name(), path)
	if err != nil {
		return err
	}
	info, err := root.Lstat(rel)
	if err != nil || info.ModTime().Equal(oldestModTime) {
		return err
	}
	err = root.Chtimes(rel, time.Time{}, oldestModTime)
	if errors.Is(err, fs.ErrPermission) { // the file belongs to another user; its content is right, so go on
		return nil
	}
	if err != nil {
		return err
	}
	return syncPath(path)
}

// installEntry creates or corrects one directory, link or file of the identity, from the standby's copy in mirrorDir,
// and reports whether it wrote a link or file. It works inside an os.Root of base, so that no link on the path leads
// out of base.
func installEntry(mirrorDir string, e *Entry, base string) (wrote bool, err error) {
	if err := os.MkdirAll(base, 0o755); err != nil {
		return false, err
	}
	root, err := os.OpenRoot(base)
	if err != nil {
		return false, err
	}
	defer root.Close()
	rel, err := filepath.Rel(base, e.Path)
	if err != nil {
		return false, err
	}
	uid, gid := localOwner(e)
	mode := fs.FileMode(e.Mode)
	if e.Kind == kindDir {
		if err := root.MkdirAll(rel, 0o700); err != nil {
			return false, err
		}
		return false, setOwnerAndMode(root, rel, uid, gid, mode)
	}
	if err := root.MkdirAll(filepath.Dir(rel), 0o755); err != nil {
		return false, err
	}
	upToDateAlready, err := reuseExisting(root, rel, e, uid, gid)
	if err != nil || upToDateAlready {
		return false, err
	}
	if err := saveFirstVersion(mirrorDir, e.Path, root, rel); err != nil {
		return false, err
	}
	// kubelet and others read whole directories, but skip names that begin with a dot.
	tmp := filepath.Join(filepath.Dir(rel), "."+filepath.Base(rel)+".relevo-new")
	if err := root.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	if e.Kind == kindLink {
		if err := root.Symlink(e.Target, tmp); err != nil {
			return false, err
		}
		if err := setOwner(root, tmp, e.Path, uid, gid); err != nil {
			return false, err
		}
	} else if err := writeTemp(mirrorDir, e, root, tmp, uid, gid, mode); err != nil {
		return false, err
	}
	if err := root.Rename(tmp, rel); err != nil {
		return false, err
	}
	return true, syncPath(filepath.Dir(e.Path))
}

// writeTemp writes the content of one file of the identity, from the standby's copy in mirrorDir, to the new file tmp,
// and waits for the disk. Only root can read tmp until it has its final owner and mode.
func writeTemp(mirrorDir string, e *Entry, root *os.Root, tmp string, uid, gid int, mode fs.FileMode) error {
	data, err := os.ReadFile(blobPath(mirrorDir, e.SHA256))
	if err != nil {
		return err
	}
	f, err := root.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	err = errors.Join(err, setOwner(root, tmp, e.Path, uid, gid))
	return errors.Join(err, f.Chmod(mode), f.Sync(), f.Close())
}

// reuseExisting reports whether the file or link at rel already has the entry's content. If a file does, reuseExisting
// also corrects its owner and mode.
func reuseExisting(root *os.Root, rel string, e *Entry, uid, gid int) (bool, error) {
	info, err := root.Lstat(rel)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	switch {
	case info.IsDir():
		return false, errors.New("there is a folder in its place; move it away")
	case e.Kind == kindLink:
		if info.Mode().Type() != fs.ModeSymlink {
			return false, nil
		}
		target, err := root.Readlink(rel)
		return err == nil && target == e.Target, err
	case !info.Mode().IsRegular() || info.Size() != e.Size:
		return false, nil
	}
	if sum, _, err := hashFile(e.Path); err != nil || sum != e.SHA256 {
		return false, err
	}
	return true, setOwnerAndMode(root, rel, uid, gid, fs.FileMode(e.Mode))
}

// setOwner changes the owner of rel only if it differs, so that the agent's unit needs no permission for chown where
// all files belong to root. path is used in the error message.
func setOwner(root *os.Root, rel, path string, uid, gid int) error {
	fi, err := root.Lstat(rel)
	if err != nil {
		return err
	}
	if st, ok := fi.Sys().(*syscall.Stat_t); ok && int(st.Uid) == uid && int(st.Gid) == gid {
		return nil
	}
	return durable.NotOwner(path, uid, gid, root.Lchown(rel, uid, gid))
}

// setOwnerAndMode changes the owner and the mode of rel. It writes nothing if they are already right.
func setOwnerAndMode(root *os.Root, rel string, uid, gid int, mode fs.FileMode) error {
	fi, err := root.Stat(rel)
	if err != nil {
		return err
	}
	if err := setOwner(root, rel, rel, uid, gid); err != nil {
		return err
	}
	if fi.Mode().Perm() != mode {
		return root.Chmod(rel, mode)
	}
	return nil
}

// localOwner returns this host's IDs for the names of the entry's owner and group, or the
// entry's own IDs if this host does not know the names.
func localOwner(e *Entry) (uid, gid int) {
	uid = e.UID
	gid = e.GID
	if e.User != "" {
		if u, err := user.Lookup(e.User); err == nil {
			if n, err := strconv.Atoi(u.Uid); err == nil {
				uid = n
			}
		}
	}
	if e.Group != "" {
		if g, err := user.LookupGroup(e.Group); err == nil {
			if n, err := strconv.Atoi(g.Gid); err == nil {
				gid = n
			}
		}
	}
	return uid, gid
}
