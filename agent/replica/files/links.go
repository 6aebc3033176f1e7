package files

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A link in the place of one of the identity's directories belongs to the layout of its host: Kubespray's pki leads to
// ssl, and operators move directories to another disk. The manifest lists a directory there, and each host reads and
// writes through its own link. All other links are copied as links, and never followed.

// holdsNeeded reports whether a needed file lies below dir.
func (s *Spec) holdsNeeded(dir string) bool {
	return slices.ContainsFunc(s.Needed, func(path string) bool { return strings.HasPrefix(path, dir+"/") })
}

// follows reports whether the link at path is listed as a directory. roots includes those of More.
func (s *Spec) follows(path string, roots []string) bool {
	if fi, err := os.Stat(path); err != nil || !fi.IsDir() {
		return false
	}
	if s.holdsNeeded(path) {
		return true
	}
	target, err := os.Readlink(path)
	return err == nil && rootOf(path, roots) == path && rootOf(linkTarget(path, target), roots) == ""
}

// walk visits all that is at or below start. The path of a link that it follows ends in a slash, so that Lstat
// describes the directory.
func (s *Spec) walk(start string, roots []string, visit fs.WalkDirFunc) error {
	return filepath.WalkDir(start, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type() == fs.ModeSymlink && s.follows(path, roots) {
			return s.walk(path+"/", roots, visit)
		}
		return visit(path, d, err)
	})
}

// installBase returns the directory that the installation of an entry must not leave: the innermost link of this
// host's layout, or else the directory above the entry's root.
func (s *Spec) installBase(e *Entry, root string) string {
	dir := e.Path
	if e.Kind != kindDir {
		dir = filepath.Dir(dir)
	}
	for ; len(dir) >= len(root); dir = filepath.Dir(dir) {
		if _, err := os.Readlink(dir); err == nil && (dir == root || s.holdsNeeded(dir)) {
			return dir
		}
	}
	return filepath.Dir(root)
}

// findAliases returns the value of Manifest.Aliases on this host.
func findAliases(roots, more []string) map[string]string {
	aliases := map[string]string{}
	for _, root := range roots {
		rootInfo, err := os.Stat(root)
		if err != nil || !rootInfo.IsDir() {
			continue
		}
		for _, path := range more {
			for dir := filepath.Dir(path); len(dir) > 1; dir = filepath.Dir(dir) {
				if fi, err := os.Stat(dir); err == nil && os.SameFile(fi, rootInfo) {
					aliases[dir] = root
				}
			}
		}
	}
	return aliases
}

// checkAliases allows a link only to a configured root, and only where Install would otherwise create a directory.
func (m *Manifest) checkAliases(roots []string) error {
	for alias, root := range m.Aliases {
		below := func(path string) bool { return strings.HasPrefix(path, alias+"/") }
		if !filepath.IsAbs(alias) || rootOf(root, roots) == "" || filepath.Clean(root) != root || !slices.ContainsFunc(m.More, below) {
			return fmt.Errorf("the identity's alias %q of %q is not below the identity in this host's configuration", alias, root)
		}
	}
	return nil
}

// installAliases creates the aliases that this host lacks. With two directories in their place, a renewed certificate
// would be in only one of them.
func (m *Manifest) installAliases() error {
	for alias, root := range m.Aliases {
		if _, err := os.Lstat(alias); !errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := os.MkdirAll(filepath.Dir(alias), 0o755); err != nil {
			return err
		}
		if err := os.MkdirAll(root, 0o755); err != nil { // also refuses a root that is a link to the missing alias
			return err
		}
		if err := errors.Join(os.Symlink(root, alias), syncPath(filepath.Dir(alias))); err != nil {
			return err
		}
	}
	return nil
}
