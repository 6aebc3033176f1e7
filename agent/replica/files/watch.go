package files

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/fsnotify/fsnotify"
)

// With inotify the scanner lists the identity after a change, and once every maxScanInterval
// without one, because events may be lost.
const (
	minScanInterval = 250 * time.Millisecond
	maxScanInterval = time.Minute
	retryWatch      = 10 * time.Second // roots that were missing may exist now
	maxFolders      = 512              // that are watched
)

// Run watches the identity until ctx ends. Without it, or without inotify, listings are as old
// as [NewScanner] says.
func (s *Scanner) Run(ctx context.Context) error {
	w, err := fsnotify.NewWatcher()
	if err != nil {
		return nil // no inotify instance is free: polling must do
	}
	defer w.Close()
	defer s.setWatched(false)
	again := time.NewTicker(retryWatch)
	defer again.Stop()
	roots := s.listedRoots()
	all := s.watchFolders(w, roots)
	for {
		s.setWatched(all)
		select {
		case <-ctx.Done():
			return nil
		case <-again.C:
			if now := s.listedRoots(); !all || !slices.Equal(now, roots) {
				roots, all = now, s.watchFolders(w, now)
				s.markStale()
			}
		case _, ok := <-w.Errors: // overflow
			if !ok {
				return nil
			}
			s.markStale()
		case e, ok := <-w.Events:
			if !ok {
				return nil
			}
			if rootOf(e.Name, roots) == "" {
				continue // another file in the directory above a root
			}
			if e.Has(fsnotify.Create | fsnotify.Remove | fsnotify.Rename) {
				all = s.watchFolders(w, roots) // folders come and go
			}
			s.markStale()
		}
	}
}

// listedRoots returns the roots of the last listing.
func (s *Scanner) listedRoots() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.roots == nil {
		return s.spec.Roots
	}
	return s.roots
}

// watchFolders watches the directories that are not watched yet, and reports whether all are.
func (s *Scanner) watchFolders(w *fsnotify.Watcher, roots []string) bool {
	folders, complete := []string{}, true
	for _, root := range roots {
		folders = append(folders, filepath.Dir(root)) // to notice that the root itself is replaced
		err := s.spec.walk(root, roots, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() && len(folders) < maxFolders {
				folders = append(folders, path)
			}
			return err
		})
		if err != nil && !(os.IsNotExist(err) && (slices.Contains(s.spec.MayMiss, root) || !slices.Contains(s.spec.Roots, root))) {
			complete = false
		}
	}
	for _, f := range folders {
		if w.Add(f) != nil {
			complete = false
		}
	}
	return complete && len(folders) < maxFolders
}

// setWatched notes whether inotify reports every change from now on.
func (s *Scanner) setWatched(on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if on && !s.watched {
		s.stale = true // there may have been a change before
	}
	s.watched = on
}

// markStale notes that the listing is out of date.
func (s *Scanner) markStale() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stale = true
}

// outdated reports whether a new listing is due. The caller holds s.mu.
func (s *Scanner) outdated() bool {
	age := time.Since(s.listedAt)
	switch {
	case s.listedAt.IsZero():
		return true
	case !s.watched:
		return age >= s.maxAge
	case s.stale:
		return age >= min(s.maxAge, minScanInterval)
	}
	return age >= maxScanInterval
}
