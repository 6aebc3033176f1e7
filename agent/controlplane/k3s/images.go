package k3s

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// ImagesDir returns the directory from which k3s imports image archives.
func ImagesDir(dataDir string) string { return filepath.Join(dataDir, "agent", "images") }

// ImageCache returns the file in which k3s records the archives that it has imported. k3s never creates it. Without it
// k3s imports all archives at each start, and so at each takeover.
func ImageCache(dataDir string) string { return filepath.Join(ImagesDir(dataDir), ".cache.json") }

// RoundImageTimes makes [ImageCache] effective, if it exists. k3s records the modification time of an archive in whole
// seconds and compares it in nanoseconds, so a time with a fraction always looks newer.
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
