package steps

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/storage/mirror"
	"relevo.dev/relevo/agent/util/wait"
)

// The entries of a generation's directory.
const (
	copyFile    = "copy.json"
	undoDir     = "undo"
	stampsFile  = "stamps"       // lets the next transfer pass over unchanged files
	fetchedFile = "fetched.json" // the transfer has ended with a consistent result
)

// stored is the content of copyFile.
type stored struct {
	Copy
	Shape    uint64 `json:"shape,omitempty"`     // of its files when it was made; 0 = unknown
	UndoSize int64  `json:"undo_size,omitempty"` // once a later generation has its files
}

type generation struct {
	stored
	number int
	dir    string
	full   bool // it has its files, and not an undo log
}

func (g generation) path(name string) string { return filepath.Join(g.dir, name) }
func (g generation) data() string            { return g.path("data") }
func (g generation) save() error             { return writeJSON(g.path(copyFile), g.stored) }

// remove deletes a generation. After a power cut, what is left has no number, and goes with the next one.
func (g generation) remove() error {
	trash := filepath.Join(filepath.Dir(g.dir), "deleted")
	if err := os.RemoveAll(trash); err != nil {
		return err
	}
	if err := rename(g.dir, trash); err != nil {
		return err
	}
	return os.RemoveAll(trash)
}

// measure summarises the files of a full generation, and notes whether somebody has changed them.
func (g *generation) measure(ctx context.Context) (mirror.Summary, error) {
	s, err := mirror.Measure(ctx, g.data())
	if err == nil {
		g.Altered = g.Altered || g.Shape != 0 && g.Shape != s.Shape
		g.Empty = s.Bytes == 0
	}
	return s, err
}

// history is the content of copies/. What is neither in usable nor unfinished is left alone.
type history struct {
	dir        string
	usable     []generation // the oldest first
	unfinished *generation  // the last one, if its transfer has not ended
	free       int          // the number for a generation that continues no other
}

func (t *task) history() history {
	h := history{dir: filepath.Join(t.dir, "copies"), free: 1}
	entries, _ := os.ReadDir(h.dir) // There may be none.
	var numbers []int
	for _, e := range entries {
		if n, err := strconv.Atoi(e.Name()); err == nil && n > 0 {
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	base := 0 // the last number whose files can be had
	for _, n := range slices.Backward(numbers) {
		g := h.at(n)
		g.full = exists(g.data())
		if !g.full && !exists(g.path(undoDir)) {
			continue
		}
		last := h.free == 1
		h.free = max(h.free, n+1)
		if !g.full && base != n+1 {
			h.free = max(h.free, n+2) // Its log must never be applied to other files.
			continue
		}
		base = n
		err := readJSON(g.path(copyFile), &g.stored)
		if last && errors.Is(err, fs.ErrNotExist) {
			h.unfinished = &g
		} else if err == nil {
			h.usable = append(h.usable, g)
		}
	}
	slices.Reverse(h.usable)
	return h
}

func (h *history) at(number int) generation {
	return generation{number: number, dir: filepath.Join(h.dir, strconv.Itoa(number))}
}

func (h *history) next() generation { return h.at(h.free) }

func (h *history) newest() *generation {
	if len(h.usable) == 0 {
		return nil
	}
	return &h.usable[len(h.usable)-1]
}

// find returns a generation by its number, or with 0 the newest.
func (h *history) find(number int) (*generation, error) {
	for i, g := range slices.Backward(h.usable) {
		if number == 0 || g.number == number {
			return &h.usable[i], nil
		}
	}
	return nil, fmt.Errorf("the copy is not in %s: %s lists those that exist", h.dir, api.AppCommand("restore", filepath.Base(filepath.Dir(h.dir)), "--dry-run"))
}

// parent returns the generation whose files the unfinished one has taken over; nil = it began empty.
func (h *history) parent() *generation {
	if g := h.newest(); g != nil && !g.full && g.number == h.unfinished.number-1 {
		return g
	}
	return nil
}

// begin makes an unfinished generation, if possible of the newest one's files.
func (h *history) begin() error {
	g, newest := h.next(), h.newest()
	if err := os.RemoveAll(g.dir); err != nil { // It has no files, but may have the notes of an earlier attempt.
		return err
	}
	if err := os.MkdirAll(g.dir, 0o700); err != nil {
		return err
	}
	h.unfinished = &g
	h.free++
	if newest == nil || newest.number != g.number-1 {
		return os.Mkdir(g.data(), 0o700)
	}
	if err := os.MkdirAll(newest.path(undoDir), 0o700); err != nil {
		return err
	}
	_ = os.Rename(newest.path(stampsFile), g.path(stampsFile)) // Without them all content is compared.
	if err := mirror.Flush(h.dir); err != nil {
		return err
	}
	newest.full = false
	return rename(newest.data(), g.data())
}

// rollBack gives up an unfinished generation, so that the newest one has its files again.
func (h *history) rollBack(ctx context.Context) error {
	if err := h.merge(ctx); err != nil || h.unfinished == nil {
		return err
	}
	g := h.unfinished
	if err := errors.Join(os.RemoveAll(g.path(fetchedFile)), os.RemoveAll(g.path(stampsFile))); err != nil {
		return err
	}
	if parent := h.parent(); parent != nil {
		if err := mirror.RollBack(ctx, g.data(), parent.path(undoDir)); err != nil {
			return err
		}
		if err := rename(g.data(), parent.data()); err != nil {
			return err
		}
		parent.full = true
		if err := os.RemoveAll(parent.path(undoDir)); err != nil {
			return err
		}
	} else if before := h.at(g.number - 1); exists(before.path(undoDir)) && !exists(before.data()) {
		return fmt.Errorf("%s cannot be read, and older copies depend on it: check the disk, and write {} into that file", before.path(copyFile))
	}
	h.unfinished, h.free = nil, g.number
	return g.remove()
}

// restore writes the files of a generation into a new directory.
func (h *history) restore(ctx context.Context, g generation, to string) error {
	var undos []string
	for ; !exists(g.data()) && g.number < h.free; g = h.at(g.number + 1) {
		undos = append(undos, g.path(undoDir))
	}
	slices.Reverse(undos)
	return mirror.Restore(ctx, to, g.data(), undos...)
}

// pinNewest returns the newest generation with its files, which no transfer changes until the step ends.
func (t *task) pinNewest(ctx context.Context) (*generation, error) {
	if _, err := t.awaitLock(ctx, copiesLock); err != nil {
		return nil, err
	}
	h := t.history()
	if h.unfinished == nil {
		return h.find(0)
	}
	lock, err := t.awaitLock(ctx, dataLock)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	h = t.history()
	if err := h.rollBack(ctx); err != nil {
		return nil, err
	}
	return h.find(0)
}

func (t *task) awaitLock(ctx context.Context, which string) (*os.File, error) {
	for {
		lock, err := t.lock(which)
		if CodeOf(err) != CodeBusy || !wait.For(ctx, time.Second) {
			return lock, err
		}
	}
}
