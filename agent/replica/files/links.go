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

// A symbolic link in the place of one of the identity's directories is part of its host's layout: Kubespray's pki leads
// to ssl, and operators move directories to another disk. The manifest lists a directory at that path, and each host
// reads and writes through its own link. All other links are copied as links, and are never followed.

// containsNeededFile reports whether one of the files without which the identity is incomplete lies below dir.
func (s *Spec) containsNeededFile(dir string) bool {
	return slices.ContainsFunc(s.Needed, func(path string) bool { return strings.HasPrefix(path, dir+"/") })
}

// followsLink reports whether the symbolic link at path counts as a directory of the identity that this host has merely
// moved elsewhere. Such a link is followed, and all others are copied as links. It must lead to a directory, and either
// have one of Spec.Needed below it, or be one of roots and point outside all of them. roots lists the identity's
// top-level paths, including those of Spec.More.
func (s *Spec) followsLink(path string, roots []string) bool {
	if fi, err := os.Stat(path); err != nil || !fi.IsDir() {
		return false
	}
	if s.containsNeededFile(path) {
		return true
	}
	target, err := os.Readlink(path)
	return err == nil && rootOf(path, roots) == path && rootOf(linkTarget(path, target), roots) == ""
}

// walk is like filepath.WalkDir, but descends into the links that followsLink selects. The path of such a link is
// passed to visit with a trailing slash, so that Lstat describes the directory.
func (s *Spec) walk(start string, roots []string, visit fs.WalkDirFunc) error {
	return filepath.WalkDir(start, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type() == fs.ModeSymlink && s.followsLink(path, roots) {
			return s.walk(path+"/", roots, visit)
		}
		return visit(path, d, err)
	})
}

// installBase returns the directory outside which the installation of an entry must not write. That is normally the
// directory above root, the top-level path of the identity under which the entry lies. If this host has replaced root,
// or a directory with one of Spec.Needed, by a symbolic link, it is the innermost such link on the entry's path.
func (s *Spec) installBase(e *Entry, root string) string {
	dir := e.Path
	if e.Kind != kindDir {
		dir = filepath.Dir(dir)
	}
	for ; len(dir) >= len(root); dir = filepath.Dir(dir) {
		if _, err := os.Readlink(dir); err == nil && (dir == root || s.containsNeededFile(dir)) {
			return dir
		}
	}
	return filepath.Dir(root)
}

// findAliases finds second names under which the control plane reaches a configured directory of the identity, as when
// /etc/kubernetes/pki is a link to /etc/kubernetes/ssl. roots lists the configured paths, and more the further paths
// that the control plane's settings name. The result maps each directory above a path in more that is the same
// directory as a root to that root.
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

// checkAliases validates the aliases that the master sent: second names of the identity's directories, which Install
// creates as links. Each must point into the configured roots, and must lie above one of the paths in m.More, where
// Install would otherwise create a directory.
func (m *Manifest) checkAliases(roots []string) error {
	for alias, root := range m.Aliases {
		isBelowAlias := func(path string) bool { return strings.HasPrefix(path, alias+"/") }
		if !filepath.IsAbs(alias) || rootOf(root, roots) == "" || filepath.Clean(root) != root || !slices.ContainsFunc(m.More, isBelowAlias) {
			return fmt.Errorf("the identity's alias %q of %q is not below the identity in this host's configuration", alias, root)
		}
	}
	return nil
}

// installAliases creates a symbolic link for each second name (alias) that a directory of the identity has on the
// master, unless something exists at that path. If the two names were separate directories, a renewed certificate would
// be in only one of them.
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
