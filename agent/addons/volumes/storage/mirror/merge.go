package mirror

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// Merge appends the undo log in the directory newer to the log in older, by moving its numbered batch files and
// removed entries. The state between the two logs can then no longer be restored. Merge can be repeated after a power
// cut; until it succeeds, neither log is usable.
func Merge(older, newer string) error {
	last, err := Batches(older)
	if err != nil {
		return err
	}
	var numbers []int
	entries, _ := os.ReadDir(newer) // A repetition may find none.
	for _, e := range entries {
		if n, err := strconv.Atoi(e.Name()); err == nil {
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	for _, n := range numbers {
		last++
		if err := move(filepath.Join(newer, strconv.Itoa(n)), filepath.Join(older, strconv.Itoa(last))); err != nil {
			return err
		}
	}
	entries, _ = os.ReadDir(filepath.Join(newer, removedDir))
	for _, e := range entries {
		if err := move(filepath.Join(newer, removedDir, e.Name()), filepath.Join(older, removedDir, e.Name())); err != nil {
			return err
		}
	}
	return SyncFileSystem(older)
}

// CanMerge reports whether [Merge] can join two undo logs: older has a directory for removed entries, and no name in
// it occurs in newer's too. Logs written by older releases may have such collisions.
func CanMerge(older, newer string) bool {
	entries, _ := os.ReadDir(filepath.Join(newer, removedDir))
	_, err := os.Stat(filepath.Join(older, removedDir))
	return err == nil && !slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		_, err := os.Lstat(filepath.Join(older, removedDir, e.Name()))
		return err == nil
	})
}

// move renames a file. Tests can cut the power before it.
func move(from, to string) error {
	if err := powerCutHook(); err != nil {
		return err
	}
	return pathError("move", from, unix.Rename(from, to))
}

// Compact shrinks the undo log in the directory undo after a [Merge]. A restore replays the log's numbered batch files
// from the highest down to 1, and only the final state matters. So a batch need not keep data that a lower-numbered
// batch overwrites or deletes. Compact goes upwards from 1, collects those sectors and paths in c, and drops their data
// from the higher batches. The log stays valid if Compact is interrupted.
func Compact(ctx context.Context, undo string) error {
	last, err := Batches(undo)
	c := compactor{undo: undo, sectors: map[string]*big.Int{}, deleted: map[string]bool{}}
	for n := 1; n <= last && err == nil; n++ {
		err = errors.Join(ctx.Err(), c.compact(filepath.Join(undo, strconv.Itoa(n))))
	}
	return err
}

// compactor knows what the earlier batches restore. They are replayed last, so they have the last word.
type compactor struct {
	undo    string
	sectors map[string]*big.Int // by path, a bit for each sector that is overwritten
	deleted map[string]bool     // paths that are removed or replaced, with all below them
}

// compact shrinks one batch file of an undo log. A restore replays the batches from newest to oldest, so this batch
// need not keep data that an older batch then overwrites or deletes; c lists those sectors and paths. Such data is in two
// places: in the batch's records, which are dropped if that at least halves the batch's data, and in whole files saved
// in removedDir, which are truncated. Finally c.note adds what this batch overwrites and deletes to c.
func (c *compactor) compact(batch string) error {
	var totalBytes, redundantBytes int
	var redundantFiles []string
	err := eachRecord(batch, func(rec record) error {
		totalBytes += len(rec.data)
		if c.isRedundant(rec) {
			redundantBytes += len(rec.data)
		} else if rec.kind == kindSaved && hasAncestor(c.deleted, rec.path) {
			// The record brings back a removed entry, whose name in removedDir is rec.data.
			redundantFiles = append(redundantFiles, filepath.Base(string(rec.data)))
		}
		return nil
	})
	worthRewriting := redundantBytes >= pageSize && 2*redundantBytes >= totalBytes
	if err == nil && worthRewriting {
		err = c.rewrite(batch)
	}
	for _, name := range redundantFiles {
		err = errors.Join(err, c.truncateFiles(filepath.Join(c.undo, removedDir, name)))
	}
	if err != nil {
		return err
	}
	return eachRecord(batch, c.note)
}

// isRedundant reports whether a record has file data that replaying the earlier batches deletes or overwrites
// completely.
func (c *compactor) isRedundant(rec record) bool {
	if rec.kind != kindData {
		return false
	}
	if hasAncestor(c.deleted, rec.path) {
		return true
	}
	// rec.number is the data's offset. Follow the bitmap of overwritten sectors from there to the end of the data.
	sectors := c.sectors[rec.path]
	for sector := rec.number / sectorSize; sectors != nil && sector < maxNotedSectors && sectors.Bit(int(sector)) == 1; sector++ {
		if (sector+1)*sectorSize >= rec.number+int64(len(rec.data)) {
			return true
		}
	}
	return false
}

// maxNotedSectors bounds the memory for one file to 4 MB.
const maxNotedSectors = 32 << 20

// note remembers which path an undo record deletes, or which whole sectors it overwrites.
func (c *compactor) note(rec record) error {
	switch rec.kind {
	case kindAbsent: // The path did not exist before, so a replay deletes it.
		c.deleted[rec.path] = true
	case kindMove: // A replay takes the entry away from this path before the earlier batches get at it.
		maps.DeleteFunc(c.sectors, func(path string, _ *big.Int) bool { return isWithin(path, rec.path) })
		maps.DeleteFunc(c.deleted, func(path string, _ bool) bool { return isWithin(path, rec.path) || isWithin(rec.path, path) })
	case kindData:
		if c.sectors[rec.path] == nil {
			c.sectors[rec.path] = new(big.Int)
		}
		sectors := c.sectors[rec.path]
		// rec.number is the data's offset. Round inwards, since a partly written sector does not count.
		first := (rec.number + sectorSize - 1) / sectorSize
		end := min((rec.number+int64(len(rec.data)))/sectorSize, maxNotedSectors)
		for sector := first; sector < end; sector++ {
			sectors.SetBit(sectors, int(sector), 1)
		}
	}
	return nil
}

// truncateFiles empties the files at or below path, which the undo log has saved but a restore would only bring back to
// delete again. They are not removed, because the records replayed in between expect entries of these types. A file
// with other hard links is skipped, since truncation would empty those too. A missing path is no error.
func (c *compactor) truncateFiles(path string) error {
	return filepath.WalkDir(path, func(path string, e fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err != nil || !e.Type().IsRegular() || unix.Lstat(path, &st) != nil || st.Nlink > 1 {
			return nil // It was never moved, or stays as it is.
		}
		return errors.Join(powerCutHook(), os.Truncate(path, 0))
	})
}

// rewrite atomically replaces a batch file by one without its redundant records.
func (c *compactor) rewrite(batch string) error {
	f, err := os.OpenFile(filepath.Join(c.undo, pendingBatch), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	out := newLogWriter(f)
	err = eachRecord(batch, func(rec record) error {
		if c.isRedundant(rec) {
			return nil
		}
		return rec.writeTo(out)
	})
	if err := errors.Join(err, out.end(), f.Sync()); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return move(f.Name(), batch)
}
