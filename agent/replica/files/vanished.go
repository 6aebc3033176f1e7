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

// Kept is a file that vanished on the master.
type Kept struct {
	Entry
	Since time.Time `json:"since"` // wall clock
}

// Temporary reports whether the name is one under which programs and editors prepare a file before they rename it.
func (k Kept) Temporary() bool {
	name := filepath.Base(k.Path)
	ext := strings.TrimRight(filepath.Ext(name), "0123456789-")
	return strings.HasPrefix(name, ".") || strings.HasPrefix(name, "#") || strings.HasSuffix(name, "~") || strings.Contains(name, ".tmp") ||
		slices.Contains([]string{".new", ".part", ".swp", ".lock", ".dpkg-new", ".dpkg-tmp"}, ext) || len(name) == len("sedXXXXXX") && ext == "" && strings.HasPrefix(name, "sed")
}

// keepVanished adds to the manifest what the previous one had and this one lacks.
func (man *Manifest) keepVanished(was *Manifest, mayMiss []string, now time.Time) {
	man.Kept = nil
	if was == nil {
		return
	}
	kinds := map[string]string{}
	above := map[string]bool{} // folders that contain an entry
	for _, e := range man.Entries {
		kinds[e.Path] = e.Kind
		for d := filepath.Dir(e.Path); d != "/" && !above[d]; d = filepath.Dir(d) {
			above[d] = true
		}
	}
	for _, k := range was.Kept {
		man.keepIfVanished(k, kinds, above, now)
	}
	for _, e := range was.Entries {
		if rootOf(e.Path, mayMiss) == "" && rootOf(e.Path, was.More) == "" {
			man.keepIfVanished(Kept{e, now}, kinds, above, now)
		}
	}
}

func (man *Manifest) keepIfVanished(k Kept, kinds map[string]string, above map[string]bool, now time.Time) {
	age := now.Sub(k.Since)
	if kinds[k.Path] != "" || above[k.Path] || age >= KeepVanished || len(man.Entries)+len(man.Kept) >= maxEntries {
		return
	}
	for d := filepath.Dir(k.Path); d != "/"; d = filepath.Dir(d) {
		if kind := kinds[d]; kind != "" && kind != kindDir {
			return
		}
	}
	man.Kept = append(man.Kept, k)
}

// expired reports whether a file was kept for long enough.
func (man *Manifest) expired(now time.Time) bool {
	for _, k := range man.Kept {
		if now.Sub(k.Since) >= KeepVanished {
			return true
		}
	}
	return false
}
