// Package kept names, lists and removes the datastores that were set aside. They lie beside the path where
// they were, and may be the only trace of writes that a failover lost. A datastore is a file, with its log
// `-wal` beside it, or a directory.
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

// Datastores are kept for the newest keepTerms terms, as far as they fit into keepBytes. The newest is
// always kept, because it needs no space that was not in use before. Of each term the first and the last are
// kept. The first one lay there when the term began.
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
	for _, e := range entries {
		rest, ok := strings.CutPrefix(e.Name(), filepath.Base(path)+infix)
		if !ok {
			continue
		}
		t, n, _ := strings.Cut(rest, "-")
		term, err1 := strconv.ParseUint(t, 10, 64)
		num, err2 := strconv.Atoi(n)
		if err1 != nil || err2 != nil {
			continue // a log, or a file of another program
		}
		d := Datastore{Path: filepath.Join(filepath.Dir(path), e.Name()), Term: term, N: num}
		d.Bytes = size(d.Path) + size(d.Path+"-wal")
		list = append(list, d)
	}
	sort.Slice(list, func(i, j int) bool {
		return cmp.Or(cmp.Compare(list[i].Term, list[j].Term), cmp.Compare(list[i].N, list[j].N)) < 0
	})
	return list, nil
}

// size returns that of a file, or of all files in a directory; 0 if it is not there.
func size(path string) (bytes int64) {
	_ = filepath.WalkDir(path, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return nil // what went away takes no space
		}
		if fi, err := e.Info(); err == nil {
			bytes += fi.Size()
		}
		return nil
	})
	return bytes
}

// toRemove returns those of a list, in the order of List, that are not kept.
func toRemove(list []Datastore, limit int64) (out []Datastore) {
	var terms int
	var bytes int64
	for i := len(list) - 1; i >= 0; i-- {
		a := list[i]
		last := i == len(list)-1 || list[i+1].Term != a.Term
		first := i == 0 || list[i-1].Term != a.Term
		if last {
			terms++
		}
		if terms > keepTerms || !first && !last || i < len(list)-1 && bytes+a.Bytes > limit {
			out = append(out, a)
			continue
		}
		bytes += a.Bytes
	}
	return out
}

// UpTo works like List, without the datastores of a term above the present one. Those are from an earlier cluster.
// Term 0 means that the present one is not known.
func UpTo(path string, term uint64) ([]Datastore, error) {
	list, err := List(path)
	return slices.DeleteFunc(list, func(d Datastore) bool { return term > 0 && d.Term > term }), err
}

// Prune removes the datastores beside path that are neither kept nor pinned. term is the present one.
func Prune(path string, term uint64) error {
	list, err := UpTo(path, term)
	if err != nil {
		return err
	}
	for _, a := range toRemove(list, keepBytes) {
		if isPinned(a.Path) {
			continue
		}
		for _, suffix := range []string{"-shm", "-wal", ""} {
			if err := os.RemoveAll(a.Path + suffix); err != nil {
				return fmt.Errorf("remove a datastore that was set aside: %w", err)
			}
		}
	}
	return nil
}
