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
	Written int      // files and links that were missing or different
	Aside   []string // files that the master does not have, moved to AsideDir
	Left    error    // why other files that the master does not have were not moved
}

// epoch is the modification time of installed files that the control plane also keeps in its
// datastore. The control plane takes the newer of the two, and the datastore must win: the copy
// of the datastore belongs to these files, and may have a newer version that the master would
// write to them at its next start. No time in the datastore is older than epoch, even if it
// comes from a board whose clock began at 1970.
var epoch = time.Unix(0, 0)

// Install puts the identity that is mirrored in dir in its places on this host, with owner,
// mode and atomic renames. It changes nothing unless the mirror is complete. The first version
// of each file that it replaces stays in AsideDir, because it may be the only copy of this
// host's own. Files that the master does not have are left alone, except for those that the
// control plane would apply: they go to AsideDir. Install may be called again at any time.
func Install(ctx context.Context, dir string, spec Spec) (Installed, error) {
	man, err := load(dir, spec.Roots)
	if err != nil {
		return Installed{}, fmt.Errorf("install the identity: %w", err)
	}
	var done Installed
	if err := man.installAliases(); err != nil {
		return done, fmt.Errorf("install the identity: %w", err)
	}
	all := man.Entries
	for _, k := range man.Kept { // the master may have lost these by accident
		all = append(all, k.Entry)
	}
	for i := range all {
		all[i].Path = cmp.Or(spec.Hidden[all[i].Path], all[i].Path)
	}
	var written atomic.Int64
	install := func(e *Entry) error {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("install the identity: %w", err)
		}
		base := spec.installBase(e, cmp.Or(rootOf(e.Path, spec.Roots), rootOf(e.Path, man.More), e.Path))
		wrote, err := installEntry(dir, e, base)
		if err == nil && e.Kind == kindFile && rootOf(e.Path, spec.Stored) != "" {
			err = resetTime(e.Path, base)
		}
		if err != nil {
			return fmt.Errorf("install %s: %w", e.Path, err)
		}
		if wrote {
			written.Add(1)
		}
		return nil
	}
	err = installAll(all, install)
	if done.Written = int(written.Load()); err != nil {
		return done, err
	}
	done.Aside, done.Left = moveExtras(dir, spec, all)
	return done, nil
}

// parallelFiles is how many files are installed at once. Each waits for the disk up to five times, and the file system
// serves all that wait with one flush.
const parallelFiles = 16

// installAll installs the directories and links in order, and then the files in them.
func installAll(all []Entry, install func(*Entry) error) error {
	byName := map[string][]*Entry{} // files of one name take turns: through a linked directory they may be the same
	for i := range all {
		if e, name := &all[i], filepath.Base(all[i].Path); e.Kind == kindFile {
			byName[name] = append(byName[name], e)
		} else if err := install(e); err != nil {
			return err
		}
	}
	var files errgroup.Group
	files.SetLimit(parallelFiles)
	for _, entries := range byName {
		files.Go(func() error {
			for _, e := range entries {
				if err := install(e); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return files.Wait()
}

// resetTime sets a file's modification time to epoch, on the disk.
func resetTime(path, base string) error {
	r, err := os.OpenRoot(base)
	if err != nil {
		return err
	}
	defer r.Close()
	rel, err := filepath.Rel(r.Name(), path)
	if err != nil {
		return err
	}
	fi, err := r.Lstat(rel)
	if err != nil || fi.ModTime().Equal(epoch) {
		return err
	}
	err = r.Chtimes(rel, time.Time{}, epoch)
	if errors.Is(err, fs.ErrPermission) { // the file belongs to another user; its content is right, so go on
		return nil
	}
	if err != nil {
		return err
	}
	return syncPath(path)
}

// installEntry puts one entry in place. It works inside an os.Root of base, so that no link
// on the way leads out.
func installEntry(dir string, e *Entry, base string) (wrote bool, err error) {
	if err := os.MkdirAll(base, 0o755); err != nil {
		return false, err
	}
	r, err := os.OpenRoot(base)
	if err != nil {
		return false, err
	}
	defer r.Close()
	rel, err := filepath.Rel(base, e.Path)
	if err != nil {
		return false, err
	}
	uid, gid := localOwner(e)
	mode := fs.FileMode(e.Mode)
	if e.Kind == kindDir {
		if err := r.MkdirAll(rel, 0o700); err != nil {
			return false, err
		}
		return false, setOwnerAndMode(r, rel, uid, gid, mode)
	}
	if err := r.MkdirAll(filepath.Dir(rel), 0o755); err != nil {
		return false, err
	}
	same, err := upToDate(r, rel, e, uid, gid)
	if err != nil || same {
		return false, err
	}
	if err := backUp(dir, e.Path, r, rel); err != nil {
		return false, err
	}
	// kubelet and others read whole directories, but skip names that begin with a dot.
	tmp := filepath.Join(filepath.Dir(rel), "."+filepath.Base(rel)+".relevo-new")
	if err := r.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	if e.Kind == kindLink {
		if err := r.Symlink(e.Target, tmp); err != nil {
			return false, err
		}
		if err := setOwner(r, tmp, e.Path, uid, gid); err != nil {
			return false, err
		}
	} else if err := writeTemp(dir, e, r, tmp, uid, gid, mode); err != nil {
		return false, err
	}
	if err := r.Rename(tmp, rel); err != nil {
		return false, err
	}
	return true, syncPath(filepath.Dir(e.Path))
}

// writeTemp writes the file beside its place. Only root can read it until it has its owner and
// mode.
func writeTemp(dir string, e *Entry, r *os.Root, tmp string, uid, gid int, mode fs.FileMode) error {
	data, err := os.ReadFile(blob(dir, e.SHA256))
	if err != nil {
		return err
	}
	f, err := r.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	err = errors.Join(err, setOwner(r, tmp, e.Path, uid, gid))
	return errors.Join(err, f.Chmod(mode), f.Sync(), f.Close())
}

// upToDate reports whether the right file or link is there already. It corrects a wrong owner
// or mode.
func upToDate(r *os.Root, rel string, e *Entry, uid, gid int) (bool, error) {
	fi, err := r.Lstat(rel)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	switch {
	case fi.IsDir():
		return false, errors.New("there is a folder in its place; move it away")
	case e.Kind == kindLink:
		if fi.Mode().Type() != fs.ModeSymlink {
			return false, nil
		}
		target, err := r.Readlink(rel)
		return err == nil && target == e.Target, err
	case !fi.Mode().IsRegular() || fi.Size() != e.Size:
		return false, nil
	}
	if sum, _, err := hashFile(e.Path); err != nil || sum != e.SHA256 {
		return false, err
	}
	return true, setOwnerAndMode(r, rel, uid, gid, fs.FileMode(e.Mode))
}

// setOwner changes the owner if it differs. Where every file is root's, the agent's unit need
// not be allowed to do that. path is for the error message.
func setOwner(r *os.Root, rel, path string, uid, gid int) error {
	fi, err := r.Lstat(rel)
	if err != nil {
		return err
	}
	if st, ok := fi.Sys().(*syscall.Stat_t); ok && int(st.Uid) == uid && int(st.Gid) == gid {
		return nil
	}
	return durable.NotOwner(path, uid, gid, r.Lchown(rel, uid, gid))
}

// setOwnerAndMode changes owner and mode where they differ, so that nothing is written
// otherwise.
func setOwnerAndMode(r *os.Root, rel string, uid, gid int, mode fs.FileMode) error {
	fi, err := r.Stat(rel)
	if err != nil {
		return err
	}
	if err := setOwner(r, rel, rel, uid, gid); err != nil {
		return err
	}
	if fi.Mode().Perm() != mode {
		return r.Chmod(rel, mode)
	}
	return nil
}

// localOwner returns this host's IDs for the names of the entry's owner and group, or the
// entry's own IDs if this host does not know the names.
func localOwner(e *Entry) (uid, gid int) {
	uid, gid = e.UID, e.GID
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
