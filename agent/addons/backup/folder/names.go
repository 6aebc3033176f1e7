package folder

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
)

const (
	namePrefix = "relevo-"
	stamp      = "20060102T150405Z" // FAT takes no colon
	plain      = ".tar.gz"
	sealed     = plain + ".age"
)

// Name returns the name of a backup's file.
func Name(cluster string, at time.Time, encrypted bool) string {
	name := namePrefix + cluster + "-" + at.UTC().Format(stamp)
	if encrypted {
		return name + sealed
	}
	return name + plain
}

// List lists the backups in a directory by their names, newest first. A name says nothing about who wrote the file.
func List(dir string) (out []api.Backup, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("list the backups: %w", err)
	}
	for _, e := range entries {
		rest, encrypted := strings.CutSuffix(e.Name(), sealed)
		rest = strings.TrimSuffix(rest, plain)
		i := strings.LastIndexByte(rest, '-')
		at, err := time.Parse(stamp, rest[i+1:])
		of := strings.TrimPrefix(rest[:max(i, 0)], namePrefix)
		if err != nil || e.Name() != Name(of, at, encrypted) {
			continue
		}
		if fi, err := e.Info(); err == nil && fi.Mode().IsRegular() {
			b := api.Backup{File: filepath.Join(dir, e.Name()), At: at, Bytes: fi.Size(), Encrypted: encrypted, WithData: applicationsWithData(entries, e.Name())}
			b.DataBytes = DataBytes(b.File, b.WithData)
			out = append(out, b)
		}
	}
	slices.SortStableFunc(out, func(a, b api.Backup) int { return b.At.Compare(a.At) })
	return out, nil
}

// FreeName returns the name for a new backup. If another one, or data that it left, has that second, it takes a later one.
func (f *Folder) FreeName(cluster string, at time.Time, encrypted bool) (string, error) {
	entries, err := os.ReadDir(f.Path)
	if err != nil {
		return "", withRemedy(err)
	}
	for ; ; at = at.Add(time.Second) {
		name := Name(cluster, at, encrypted)
		if !slices.ContainsFunc(entries, func(e os.DirEntry) bool { return strings.HasPrefix(e.Name(), trimExtension(name)) }) {
			return name, nil
		}
	}
}
