package files

import (
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// KeepVanished is the time for which a standby keeps a file that vanished on the master: it may
// be the only copy of a CA's key. After that the file is taken as deleted on purpose.
const KeepVanished = 24 * time.Hour

// VanishedFile is a file that has vanished on the master, and that a standby still keeps.
type VanishedFile struct {
	Entry
	Since time.Time `json:"since"` // wall clock
}

// IsTemporary reports whether the file's name is of the kind that programs and editors use while they prepare a file
// that they will rename.
func (k VanishedFile) IsTemporary() bool {
	name := filepath.Base(k.Path)
	ext := strings.TrimRight(filepath.Ext(name), "0123456789-")
	byEditor := strings.HasPrefix(name, ".") || strings.HasPrefix(name, "#") || strings.HasSuffix(name, "~")
	bySed := len(name) == len("sedXXXXXX") && ext == "" && strings.HasPrefix(name, "sed")
	hasTemporaryExt := slices.Contains([]string{".new", ".part", ".swp", ".lock", ".dpkg-new", ".dpkg-tmp"}, ext)
	return byEditor || bySed || hasTemporaryExt || strings.Contains(name, ".tmp")
}

// keepVanished sets man.Kept to the files that have disappeared on the master: those that the previous manifest listed
// or kept, and that man lacks. A standby keeps them for KeepVanished, because it may have the only copy of a key. Files
// that are allowed to disappear are left out: those below mayMiss or below previous.More.
func (man *Manifest) keepVanished(previous *Manifest, mayMiss []string, now time.Time) {
	man.Kept = nil
	if previous == nil {
		return
	}
	kinds := map[string]string{}
	parents := map[string]bool{} // the directories that contain an entry
	for _, e := range man.Entries {
		kinds[e.Path] = e.Kind
		for dir := filepath.Dir(e.Path); dir != "/" && !parents[dir]; dir = filepath.Dir(dir) {
			parents[dir] = true
		}
	}
	for _, k := range previous.Kept {
		man.keepIfVanished(k, kinds, parents, now)
	}
	for _, e := range previous.Entries {
		if rootOf(e.Path, mayMiss) == "" && rootOf(e.Path, previous.More) == "" {
			man.keepIfVanished(VanishedFile{e, now}, kinds, parents, now)
		}
	}
}

// keepIfVanished appends a file of the previous manifest to man.Kept, unless man uses its path, the file was kept for
// long enough, man is full, or one of the file's parents is no longer a directory. kinds has the kinds of man's entries
// by path, and parents has the directories above those entries.
func (man *Manifest) keepIfVanished(file VanishedFile, kinds map[string]string, parents map[string]bool, now time.Time) {
	age := now.Sub(file.Since)
	if kinds[file.Path] != "" || parents[file.Path] || age >= KeepVanished || len(man.Entries)+len(man.Kept) >= maxEntries {
		return
	}
	for dir := filepath.Dir(file.Path); dir != "/"; dir = filepath.Dir(dir) {
		if kind := kinds[dir]; kind != "" && kind != kindDir {
			return
		}
	}
	man.Kept = append(man.Kept, file)
}

// hasExpiredKept reports whether any file that disappeared on the master has been kept for KeepVanished, and is now due
// for removal.
func (man *Manifest) hasExpiredKept(now time.Time) bool {
	for _, k := range man.Kept {
		if now.Sub(k.Since) >= KeepVanished {
			return true
		}
	}
	return false
}
