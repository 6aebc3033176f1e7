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

// AsideDir returns the directory in which Install saves the files that it replaces or moves away, under their original
// paths. dir is the directory of the standby's copy of the identity.
func AsideDir(dir string) string { return dir + "-aside" }

// maxAside limits the number of versions that are kept of one file, after the first.
const maxAside = 99

// localFile is a file or link that this host has at a path of the identity.
type localFile struct {
	isLink  bool
	content []byte // the content of the file, or the target of the link
}

// readLocalFile reads the file or link at rel. It refuses other kinds of files, and files larger than maxFile. path is
// used in the error message.
func readLocalFile(root *os.Root, rel, path string) (localFile, error) {
	fi, err := root.Lstat(rel)
	if err != nil {
		return localFile{}, err
	}
	if fi.Mode().Type() == fs.ModeSymlink {
		target, err := root.Readlink(rel)
		return localFile{isLink: true, content: []byte(target)}, err
	}
	if !fi.Mode().IsRegular() || fi.Size() > maxFile {
		return localFile{}, fmt.Errorf("%s is in the way and cannot be part of an identity; move it away", path)
	}
	text, err := root.ReadFile(rel)
	return localFile{content: text}, err
}

// save writes a copy of the file or link to dest, which must not exist, and waits for the disk.
func (f localFile) save(dest string) error {
	if err := os.MkdirAll(filepath.Dir(dest), 0o700); err != nil {
		return err
	}
	if f.isLink {
		return errors.Join(os.Symlink(string(f.content), dest), syncPath(filepath.Dir(dest)))
	}
	return writeSecret(dest, f.content)
}

// isSavedAt reports whether dest is already an identical copy of the file or link.
func (f localFile) isSavedAt(dest string) bool {
	if f.isLink {
		target, err := os.Readlink(dest)
		return err == nil && target == string(f.content)
	}
	if fi, err := os.Lstat(dest); err != nil || !fi.Mode().IsRegular() {
		return false
	}
	text, err := os.ReadFile(dest)
	return err == nil && bytes.Equal(text, f.content)
}

// saveFirstVersion copies this host's file at path (rel within root) to AsideDir before Install replaces it. It does
// nothing if there is no such file, or if an earlier version is already saved: the first version may be the only copy
// of this host's own key.
func saveFirstVersion(mirrorDir, path string, root *os.Root, rel string) error {
	dest := filepath.Join(AsideDir(mirrorDir), strings.TrimPrefix(path, "/"))
	if _, err := os.Lstat(dest); err == nil {
		return nil
	}
	file, err := readLocalFile(root, rel, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return file.save(dest)
}

// moveExtras clears the directories from which the control plane applies every manifest (Spec.Applied): it moves the
// files that are not among the installed entries to AsideDir. If this host was the master before, such a file has since
// been deleted on the master, and the control plane would create its objects again. A directory that the master does
// not have is left alone, because this host's identity then differs from the master's there.
//
// The error lists the files that could not be moved. It is no reason to stop the promotion.
func moveExtras(mirrorDir string, spec Spec, installed []Entry) (moved []string, err error) {
	kinds := map[string]string{}
	for _, e := range installed {
		kinds[e.Path] = e.Kind
	}
	var errs []error
	for _, appliedDir := range spec.Applied {
		if kinds[appliedDir] != kindDir {
			continue
		}
		root, err := os.OpenRoot(appliedDir)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		err = fs.WalkDir(root.FS(), ".", func(rel string, d fs.DirEntry, err error) error {
			path := filepath.Join(appliedDir, rel)
			if err != nil || d.IsDir() || kinds[path] != "" { // a path with a kind is installed, and stays
				return err
			}
			if err := moveExtra(mirrorDir, path, root, rel); err != nil {
				// Fall back on renaming the file in place, so that k3s ignores it.
				outcome := disableManifest(root, rel, path)
				errs = append(errs, fmt.Errorf("move %s away: %w; %s", path, err, outcome))
				return nil
			}
			moved = append(moved, path)
			return nil
		})
		errs = append(errs, err, root.Close())
	}
	return moved, errors.Join(errs...)
}

// offSuffix makes k3s ignore a manifest: it reads only .yaml, .yml and .json.
const offSuffix = ".relevo-off"

// disableManifest appends offSuffix to a manifest's name, so that k3s ignores it. This is the fallback if the file
// cannot be moved away: a rename needs no free space. The result describes the outcome, for an error message.
func disableManifest(root *os.Root, rel, path string) string {
	if strings.HasSuffix(rel, offSuffix) {
		return "it stays without effect"
	}
	if err := errors.Join(root.Rename(rel, rel+offSuffix), syncPath(filepath.Dir(path))); err != nil {
		return "its objects may come back: " + err.Error()
	}
	return "it has the ending " + offSuffix + " instead"
}

// moveExtra copies a file to AsideDir, and removes the original. If AsideDir has other versions of the file, the copy
// gets a numbered suffix; if it has an identical version, no copy is made.
func moveExtra(mirrorDir, path string, root *os.Root, rel string) error {
	file, err := readLocalFile(root, rel, path)
	if err != nil {
		return err
	}
	firstDest := filepath.Join(AsideDir(mirrorDir), strings.TrimPrefix(path, "/"))
	dest := firstDest
	for n := 1; !file.isSavedAt(dest); n++ {
		if _, err := os.Lstat(dest); errors.Is(err, fs.ErrNotExist) {
			if err := file.save(dest); err != nil {
				return err
			}
			break
		}
		if n > maxAside {
			return fmt.Errorf("%s already has %d versions of it; remove some", filepath.Dir(firstDest), n)
		}
		dest = firstDest + "." + strconv.Itoa(n)
	}
	if err := root.Remove(rel); err != nil {
		return err
	}
	return syncPath(filepath.Dir(path))
}
