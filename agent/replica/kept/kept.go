// Package kept names, lists and removes the datastores that were set aside. Each lies beside its original path, and may
// be the only trace of writes that a failover lost. A datastore is either a file, with its log `-wal` beside it, or a
// directory.
package kept

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strconv"
	"strings"
)

// Datastores are kept for the newest keepTerms terms, as far as they fit into keepBytes. The newest datastore is always
// kept, because it needs no space that was not in use before. Of each term, only the first and the last are kept; the
// first is the datastore that was in place when the term began.
const (
	keepTerms = 2
	keepBytes = 512 << 20
)

// Datastore describes a datastore that was set aside.
type Datastore struct {
	Path  string
	Term  uint64 // in which it was set aside
	N     int    // number within the term
	Bytes int64
}

const infix = ".relevo-aside-"

// Name returns the path for the Nth datastore that is set aside from path in a term.
func Name(path string, term uint64, n int) string {
	return fmt.Sprintf("%s%s%d-%d", path, infix, term, n)
}

// List lists the datastores that were set aside from path, oldest first. It orders them by term and number,
// not by time, because the clock of a Pi may say 1970.
func List(path string) ([]Datastore, error) {
	entries, err := os.ReadDir(filepath.Dir(path))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var list []Datastore
	for _, entry := range entries {
		rest, ok := strings.CutPrefix(entry.Name(), filepath.Base(path)+infix)
		if !ok {
			continue
		}
		termText, numberText, _ := strings.Cut(rest, "-")
		term, termErr := strconv.ParseUint(termText, 10, 64)
		number, numberErr := strconv.Atoi(numberText)
		if termErr != nil || numberErr != nil {
			continue // a log, or a file of another program
		}
		store := Datastore{Path: filepath.Join(filepath.Dir(path), entry.Name()), Term: term, N: number}
		store.Bytes = diskUsage(store.Path) + diskUsage(store.Path+"-wal")
		list = append(list, store)
	}
	sort.Slice(list, func(i, j int) bool {
		return cmp.Or(cmp.Compare(list[i].Term, list[j].Term), cmp.Compare(list[i].N, list[j].N)) < 0
	})
	return list, nil
}

// diskUsage returns the size of a file, or of all files in a directory, or 0 if path does not exist.
func diskUsage(path string) (bytes int64) {
	_ = filepath.WalkDir(path, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return nil // a file that has vanished takes no space
		}
		if fi, err := e.Info(); err == nil {
			bytes += fi.Size()
		}
		return nil
	})
	return bytes
}

// toRemove returns the datastores that are not kept, newest first: those of older terms than the newest keepTerms,
// those that are neither the first nor the last of their term, and those that would exceed limit bytes. The newest is
// always kept. list must be in the order of [List].
func toRemove(list []Datastore, limit int64) (remove []Datastore) {
	var terms int
	var keptBytes int64
	for i, store := range slices.Backward(list) {
		lastOfTerm := i == len(list)-1 || list[i+1].Term != store.Term
		firstOfTerm := i == 0 || list[i-1].Term != store.Term
		if lastOfTerm {
			terms++
		}
		isNewest := i == len(list)-1
		if terms > keepTerms || (!firstOfTerm && !lastOfTerm) || (!isNewest && keptBytes+store.Bytes > limit) {
			remove = append(remove, store)
			continue
		}
		keptBytes += store.Bytes
	}
	return remove
}

// ListUpTo is like [List], but leaves out the datastores of terms above the current term, which belong to an earlier
// cluster. Term 0 means that the current term is not known, and leaves out nothing.
func ListUpTo(path string, term uint64) ([]Datastore, error) {
	list, err := List(path)
	return slices.DeleteFunc(list, func(d Datastore) bool { return term > 0 && d.Term > term }), err
}

// Prune frees disk space by removing old datastores that were set aside from path. toRemove chooses them, by their
// terms and by the size limit keepBytes. A datastore that [Pin] protects stays. term is the current term.
func Prune(path string, term uint64) error {
	list, err := ListUpTo(path, term)
	if err != nil {
		return err
	}
	for _, store := range toRemove(list, keepBytes) {
		if isPinned(store.Path) {
			continue
		}
		for _, suffix := range []string{"-shm", "-wal", ""} { // SQLite's side files, and then the datastore itself
			if err := os.RemoveAll(store.Path + suffix); err != nil {
				return fmt.Errorf("remove a datastore that was set aside: %w", err)
			}
		}
	}
	return nil
}
