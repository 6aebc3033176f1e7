package k3s

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// ImagesDir returns the directory from which k3s imports image archives.
func ImagesDir(dataDir string) string { return filepath.Join(dataDir, "agent", "images") }

// ImageCache returns the file in which k3s records the archives that it has imported. k3s never creates it. Without it
// k3s imports all archives at each start, and so at each takeover.
func ImageCache(dataDir string) string { return filepath.Join(ImagesDir(dataDir), ".cache.json") }

// archiveSuffixes end the names of the files that k3s imports.
var archiveSuffixes = []string{".tar", ".tar.lz4", ".tar.bz2", ".tbz", ".tar.gz", ".tgz", ".tar.zst", ".tzst"}

// ImportsAtEachStart reports whether k3s imports image archives at each start: there are archives, but no [ImageCache].
// Files that cannot be read are ignored.
func ImportsAtEachStart(dataDir string) bool {
	if _, err := os.Stat(ImageCache(dataDir)); !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	found := false
	_ = filepath.WalkDir(ImagesDir(dataDir)+"/", func(path string, _ fs.DirEntry, _ error) error {
		found = found || slices.ContainsFunc(archiveSuffixes, func(suffix string) bool { return strings.HasSuffix(path, suffix) })
		return nil
	})
	return found
}

// RoundImageTimes truncates the modification times of the image archives to whole seconds, if [ImageCache] exists. k3s
// records the time of an archive in whole seconds and compares it in nanoseconds, so it would import an archive with a
// fraction again at each start.
func RoundImageTimes(dataDir string) error {
	cache := ImageCache(dataDir)
	if _, err := os.Stat(cache); err != nil {
		return nil
	}
	var errs []error
	// With the slash, a directory that is a symbolic link is entered.
	err := filepath.WalkDir(ImagesDir(dataDir)+"/", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || path == cache {
			return err
		}
		info, err := os.Stat(path)
		if err == nil && info.Mode().IsRegular() && info.ModTime().Nanosecond() != 0 {
			errs = append(errs, os.Chtimes(path, time.Time{}, info.ModTime().Truncate(time.Second)))
		}
		return nil
	})
	return errors.Join(append(errs, err)...)
}
