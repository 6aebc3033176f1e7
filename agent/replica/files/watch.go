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
	maxWatchedDirs  = 512              // the most directories that are watched
)

// Run watches the identity with inotify until ctx ends, so that the Scanner lists it only after a change. Without Run,
// or without inotify, listings are as old as [NewScanner] says.
func (s *Scanner) Run(ctx context.Context) error {
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		return nil // no inotify instance is free, so the Scanner keeps polling
	}
	defer watcher.Close()
	defer s.setWatched(false)
	retry := time.NewTicker(retryWatch)
	defer retry.Stop()
	roots := s.listedRoots()
	allWatched := s.watchDirs(watcher, roots)
	for {
		s.setWatched(allWatched)
		select {
		case <-ctx.Done():
			return nil
		case <-retry.C:
			if currentRoots := s.listedRoots(); !allWatched || !slices.Equal(currentRoots, roots) {
				roots = currentRoots
				allWatched = s.watchDirs(watcher, currentRoots)
				s.markStale()
			}
		case _, ok := <-watcher.Errors: // events were lost
			if !ok {
				return nil
			}
			s.markStale()
		case event, ok := <-watcher.Events:
			if !ok {
				return nil
			}
			if rootOf(event.Name, roots) == "" {
				continue // another file in the directory above a root
			}
			if event.Has(fsnotify.Create | fsnotify.Remove | fsnotify.Rename) {
				allWatched = s.watchDirs(watcher, roots) // the event may have created or removed a directory
			}
			s.markStale()
		}
	}
}

// listedRoots returns the identity's top-level paths as of the last listing, or the configured ones before the first
// listing.
func (s *Scanner) listedRoots() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.roots == nil {
		return s.spec.Roots
	}
	return s.roots
}

// watchDirs adds the directories of the roots, and the directory above each root, to the watcher. It reports whether
// all of them are watched.
func (s *Scanner) watchDirs(watcher *fsnotify.Watcher, roots []string) bool {
	dirs := []string{}
	complete := true
	for _, root := range roots {
		dirs = append(dirs, filepath.Dir(root)) // to notice that the root itself is replaced
		err := s.spec.walk(root, roots, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() && len(dirs) < maxWatchedDirs {
				dirs = append(dirs, path)
			}
			return err
		})
		mayBeAbsent := slices.Contains(s.spec.MayMiss, root) || !slices.Contains(s.spec.Roots, root)
		if err != nil && !(os.IsNotExist(err) && mayBeAbsent) {
			complete = false
		}
	}
	for _, dir := range dirs {
		if watcher.Add(dir) != nil {
			complete = false
		}
	}
	return complete && len(dirs) < maxWatchedDirs
}

// setWatched notes whether inotify reports every change from now on.
func (s *Scanner) setWatched(watched bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if watched && !s.watched {
		s.stale = true // a change before the watch began was not reported
	}
	s.watched = watched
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
