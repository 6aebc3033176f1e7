package folder

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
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

// List lists the backups of a cluster in a folder by their names, newest first; cluster "" = of all. A file that a
// person has renamed is not among them, and so is never pruned.
func List(dir, cluster string) (out []api.Backup, err error) {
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
		if err != nil || e.Name() != Name(of, at, encrypted) || cluster != "" && of != cluster {
			continue
		}
		if fi, err := e.Info(); err == nil && fi.Mode().IsRegular() {
			out = append(out, api.Backup{File: filepath.Join(dir, e.Name()), At: at, Bytes: fi.Size(), Encrypted: encrypted, WithData: dataAmong(entries, e.Name())})
		}
	}
	slices.SortStableFunc(out, func(a, b api.Backup) int { return b.At.Compare(a.At) })
	return out, nil
}

// keepAll is the age up to which every backup stays: a person may have made one before a change.
const keepAll = 48 * time.Hour

// Surplus returns the files that need not stay, of a list that has the newest first. Of each of the last days, weeks
// and months that have a backup, the last good one stays. So a pause, or a clock that jumps ahead, takes none away.
// Neither do those from the future count: they would push the true ones out. The newest that was started stays, too.
func Surplus(list []api.Backup, keep config.Keep, now time.Time) (files []string) {
	periods := []struct {
		left int
		last string
		of   func(time.Time) string
	}{
		{left: keep.Days, of: func(t time.Time) string { return t.Format(time.DateOnly) }},
		{left: keep.Weeks, of: func(t time.Time) string { return fmt.Sprint(t.ISOWeek()) }},
		{left: keep.Months, of: func(t time.Time) string { return t.Format("2006-01") }},
	}
	good, started := false, false
	for _, b := range list {
		if b.At.After(now) {
			continue
		}
		stays := now.Sub(b.At) < keepAll || b.Good() && !good || b.Started() && !started
		good, started = good || b.Good(), started || b.Started()
		for i := range periods {
			if p := &periods[i]; b.Good() && p.left > 0 && p.last != p.of(b.At.In(now.Location())) {
				p.left, p.last, stays = p.left-1, p.of(b.At.In(now.Location())), true
			}
		}
		if !stays {
			files = append(files, b.File)
		}
	}
	return files
}

// Prune removes the backups of a cluster that need not stay, and returns their paths. known has what became of the
// checks of some. The last that has the data of an application in lacking stays, too.
func (f *Folder) Prune(cluster string, keep config.Keep, now time.Time, known []api.Backup, lacking []string) (pruned []string, err error) {
	list, err := List(f.Path, cluster)
	for i, b := range list {
		if at := slices.IndexFunc(known, func(k api.Backup) bool { return k.File == b.File }); at >= 0 {
			list[i].Checked = known[at].Checked
		}
	}
	surplus, needed := Surplus(list, keep, now), lastWith(list, lacking)
	for _, b := range list {
		file := b.File
		if !slices.Contains(surplus, file) || slices.Contains(needed, file) {
			continue
		}
		for _, name := range b.WithData { // first, or nothing would lead to them
			err = errors.Join(err, os.Remove(DataFile(file, name)))
		}
		if rerr := os.Remove(file); rerr != nil {
			err = errors.Join(err, rerr)
		} else {
			pruned = append(pruned, file)
		}
	}
	return pruned, err
}
