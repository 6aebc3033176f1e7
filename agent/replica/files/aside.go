package files

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// AsideDir returns the directory in which Install keeps the files that it replaces or moves away,
// by their paths. dir is the mirror's directory.
func AsideDir(dir string) string { return dir + "-aside" }

// maxAside limits the number of versions that are kept of one file, after the first.
const maxAside = 99

// existing is a file or link of this host at a place of the identity.
type existing struct {
	link bool
	text []byte // the content of the file, or the target of the link
}

func readExisting(r *os.Root, rel, path string) (existing, error) {
	fi, err := r.Lstat(rel)
	if err != nil {
		return existing{}, err
	}
	if fi.Mode().Type() == fs.ModeSymlink {
		target, err := r.Readlink(rel)
		return existing{true, []byte(target)}, err
	}
	if !fi.Mode().IsRegular() || fi.Size() > maxFile {
		return existing{}, fmt.Errorf("%s is in the way and cannot be part of an identity; move it away", path)
	}
	text, err := r.ReadFile(rel)
	return existing{false, text}, err
}

// save writes it to a path at which nothing exists.
func (o existing) save(to string) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	if o.link {
		return errors.Join(os.Symlink(string(o.text), to), syncPath(filepath.Dir(to)))
	}
	return writeFile(to, o.text)
}

// savedAt reports whether it was saved at this path before.
func (o existing) savedAt(to string) bool {
	if o.link {
		target, err := os.Readlink(to)
		return err == nil && target == string(o.text)
	}
	if fi, err := os.Lstat(to); err != nil || !fi.Mode().IsRegular() {
		return false
	}
	text, err := os.ReadFile(to)
	return err == nil && bytes.Equal(text, o.text)
}

// backUp copies a file that is about to be replaced to AsideDir, unless an earlier version of
// it is there.
func backUp(dir, path string, r *os.Root, rel string) error {
	to := filepath.Join(AsideDir(dir), strings.TrimPrefix(path, "/"))
	if _, err := os.Lstat(to); err == nil {
		return nil
	}
	o, err := readExisting(r, rel, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return o.save(to)
}

// moveExtras moves to AsideDir the files in the applied directories that are not among the
// installed entries. If this host was the master before, such a file was deleted on the master
// since, and the control plane would create its objects again. A directory that the master does
// not have is left alone: then this host's identity differs from the master's there.
//
// The error lists the files that could not be moved. It is no reason to stop the promotion.
func moveExtras(dir string, spec Spec, installed []Entry) (moved []string, err error) {
	has := map[string]string{}
	for _, e := range installed {
		has[e.Path] = e.Kind
	}
	var errs []error
	for _, folder := range spec.Applied {
		if has[folder] != kindDir {
			continue
		}
		r, err := os.OpenRoot(folder)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		err = fs.WalkDir(r.FS(), ".", func(rel string, d fs.DirEntry, err error) error {
			path := filepath.Join(folder, rel)
			if err != nil || d.IsDir() || has[path] != "" {
				return err
			}
			if err := moveExtra(dir, path, r, rel); err != nil {
				errs = append(errs, fmt.Errorf("move %s away: %w; %s", path, err, switchOff(r, rel, path)))
				return nil
			}
			moved = append(moved, path)
			return nil
		})
		errs = append(errs, err, r.Close())
	}
	return moved, errors.Join(errs...)
}

// offSuffix makes k3s ignore a manifest: it reads only .yaml, .yml and .json.
const offSuffix = ".relevo-off"

// switchOff renames a file in its directory, which needs no room for a copy. It describes the outcome.
func switchOff(r *os.Root, rel, path string) string {
	if strings.HasSuffix(rel, offSuffix) {
		return "it stays without effect"
	}
	if err := errors.Join(r.Rename(rel, rel+offSuffix), syncPath(filepath.Dir(path))); err != nil {
		return "its objects may come back: " + err.Error()
	}
	return "it has the ending " + offSuffix + " instead"
}

// moveExtra saves a file beside the versions of it that were kept before, and removes it.
func moveExtra(dir, path string, r *os.Root, rel string) error {
	o, err := readExisting(r, rel, path)
	if err != nil {
		return err
	}
	first := filepath.Join(AsideDir(dir), strings.TrimPrefix(path, "/"))
	to := first
	for n := 1; !o.savedAt(to); n++ {
		if _, err := os.Lstat(to); errors.Is(err, fs.ErrNotExist) {
			if err := o.save(to); err != nil {
				return err
			}
			break
		}
		if n > maxAside {
			return fmt.Errorf("%s already has %d versions of it; remove some", filepath.Dir(first), n)
		}
		to = first + "." + strconv.Itoa(n)
	}
	if err := r.Remove(rel); err != nil {
		return err
	}
	return syncPath(filepath.Dir(path))
}
