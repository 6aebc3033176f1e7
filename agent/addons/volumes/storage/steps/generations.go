package steps

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
)

// The entries of a generation's directory.
const (
	copyFile    = "copy.json"
	undoDir     = "undo"
	stampsFile  = "stamps"       // lets the next transfer pass over unchanged files
	fetchedFile = "fetched.json" // the transfer has ended with a consistent result
)

const (
	// newestGeneration stands for the newest generation where a number is expected. Real numbers start at 1.
	newestGeneration = 0
	// unknownShape is the Shape of a generation for which none was saved, such as one made with rsync.
	unknownShape = 0
)

// generationInfo is the content of copyFile.
type generationInfo struct {
	Copy
	Shape    uint64 `json:"shape,omitempty"`     // of its files when it was made; 0 = unknown
	Ticket   string `json:"ticket,omitempty"`    // of the transfer that made it; older releases note none
	UndoSize int64  `json:"undo_size,omitempty"` // once a later generation has its files
	// Base is the generation to which its undo log applies, once it has absorbed those in between; 0 = the next number.
	Base      int  `json:"base,omitempty"`
	Redundant bool `json:"redundant,omitempty"` // its undo log has absorbed others since it was last compacted
}

// generation is one numbered copy in a host's history. It has either its files, or an undo log that leads to them from
// the next generation.
type generation struct {
	generationInfo
	number   int
	dir      string
	hasFiles bool // it has its files, and not an undo log
	offered  bool // see [task.markOffered]
	disputed bool // see [Args.Disputed]
}

// base returns the number of the generation to which the undo log applies.
func (g generation) base() int { return max(g.Base, g.number+1) }

// path returns the path of an entry in the generation's directory.
func (g generation) path(name string) string { return filepath.Join(g.dir, name) }

// dataDir returns the directory with the generation's files.
func (g generation) dataDir() string { return g.path("data") }

// isUndoLogOnDisk reports whether the generation's directory has an undo log in the place of its files, so that it
// depends on the files of the next generation.
func (g generation) isUndoLogOnDisk() bool { return exists(g.path(undoDir)) && !exists(g.dataDir()) }

// save writes the generation's description, which marks it as finished.
func (g generation) save() error { return writeJSON(g.path(copyFile), g.generationInfo) }

// remove deletes a generation. It renames it first, so that a power cut leaves no half-deleted one in the history.
func (g generation) remove() error {
	trash := filepath.Join(filepath.Dir(g.dir), "deleted")
	if err := os.RemoveAll(trash); err != nil {
		return err
	}
	if err := renameDurably(g.dir, trash); err != nil {
		return err
	}
	return os.RemoveAll(trash)
}

// measureAndMarkAltered summarises the files of a generation, and updates g.Empty and g.Altered in memory. Altered is
// set if the hash of the files' metadata (Shape) differs from the hash saved when the copy was made.
func (g *generation) measureAndMarkAltered(ctx context.Context) (mirror.Summary, error) {
	summary, err := mirror.Measure(ctx, g.dataDir())
	if err == nil {
		g.Altered = g.Altered || (g.Shape != unknownShape && g.Shape != summary.Shape)
		g.Empty = summary.Bytes == 0
	}
	return summary, err
}

// history is the content of copies/. What none of its fields has is left alone.
type history struct {
	dir        string
	usable     []generation // the oldest first
	absorbed   []absorption // for each keeper, the oldest first
	unfinished *generation  // the last one, if its transfer has not ended
	nextNumber int          // the number for a generation that continues no other
}

// readHistory scans the workload's generations.
func (t *task) readHistory() history {
	copies := readHistory(filepath.Join(t.dir, "copies"))
	for i, gen := range copies.usable {
		copies.usable[i].disputed = gen.number == t.args.Disputed
	}
	return copies
}

// readHistory scans the numbered directories in dir. Each holds either full files or an undo log, which rebuilds it
// from a higher number. A generation is usable if it has full files, or an unbroken chain of undo logs leads to it from
// full files. The newest is unfinished if it lacks its copyFile.
func readHistory(dir string) history {
	copies := history{dir: dir, nextNumber: 1}
	var chain []generation // those that can be restored, the newest first
	described := map[int]bool{}
	following := 0 // the number of the last one with content
	for _, n := range slices.Backward(generationNumbers(dir)) {
		gen := copies.at(n)
		gen.hasFiles = exists(gen.dataDir())
		err := readJSON(gen.path(copyFile), &gen.generationInfo)
		if !gen.hasFiles && !exists(gen.path(undoDir)) {
			if err == nil { // Its files have become the data. Otherwise an interrupted step has left it without content.
				copies.nextNumber = max(copies.nextNumber, n+1)
			}
			continue
		}
		isNewest := copies.nextNumber == 1 // The scan starts at the newest, and any find raises nextNumber.
		copies.nextNumber = max(copies.nextNumber, n+1)
		base := slices.IndexFunc(chain, gen.leadsTo)
		// One with an unreadable description is not offered, but still links the chain.
		if err != nil && len(chain) > 0 && chain[len(chain)-1].number == following {
			base = len(chain) - 1
		}
		following = n
		if base < 0 && !gen.hasFiles {
			// Skip that number, or this log would be applied to unrelated files.
			copies.nextNumber = max(copies.nextNumber, gen.base()+1)
			continue
		}
		for !gen.hasFiles && len(chain) > base+1 {
			copies.absorbed = append(copies.absorbed, absorption{keeper: gen, gone: chain[len(chain)-1]})
			chain = chain[:len(chain)-1]
		}
		chain = append(chain, gen)
		described[n] = err == nil
		if isNewest && errors.Is(err, fs.ErrNotExist) {
			copies.unfinished = &gen
		}
	}
	copies.usable = slices.DeleteFunc(chain, func(gen generation) bool { return !described[gen.number] })
	slices.Reverse(copies.usable)
	return copies
}

// generationNumbers returns the positive numbers that name entries of dir, in ascending order.
func generationNumbers(dir string) []int {
	entries, _ := os.ReadDir(dir) // There may be none.
	var numbers []int
	for _, e := range entries {
		if n, err := strconv.Atoi(e.Name()); err == nil && n > 0 {
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	return numbers
}

// at returns the generation with a number. It reads nothing, and the generation need not exist.
func (h *history) at(number int) generation {
	return generation{number: number, dir: filepath.Join(h.dir, strconv.Itoa(number))}
}

// next returns the generation that is to be created next.
func (h *history) next() generation { return h.at(h.nextNumber) }

// newest returns the newest usable generation, or nil.
func (h *history) newest() *generation {
	if len(h.usable) == 0 {
		return nil
	}
	return &h.usable[len(h.usable)-1]
}

// find returns a generation by its number, which may be newestGeneration.
func (h *history) find(number int) (*generation, error) {
	for i, gen := range slices.Backward(h.usable) {
		if number == newestGeneration || gen.number == number {
			return &h.usable[i], nil
		}
	}
	return nil, fmt.Errorf("the copy is not in %s: %s lists those that exist",
		h.dir, api.AppCommand("restore", filepath.Base(filepath.Dir(h.dir)), "--dry-run"))
}

// parent returns the generation whose files were moved into h.unfinished as the base of the current transfer, or nil
// if the transfer began with an empty directory. The parent holds only an undo log meanwhile.
func (h *history) parent() *generation {
	if gen := h.newest(); gen != nil && !gen.hasFiles && gen.number == h.unfinished.number-1 {
		return gen
	}
	return nil
}

// begin creates h.unfinished, the generation that a transfer writes to. If the newest generation directly precedes it,
// the newest's files are moved into it, so that only changes need writing, and the newest keeps an undo log instead.
// Otherwise the new generation starts empty.
func (h *history) begin() error {
	gen := h.next()
	newest := h.newest()
	if err := os.RemoveAll(gen.dir); err != nil { // It has no files, but may have the notes of an earlier attempt.
		return err
	}
	if err := os.MkdirAll(gen.dir, 0o700); err != nil {
		return err
	}
	h.unfinished = &gen
	h.nextNumber++
	if newest == nil || newest.number != gen.number-1 {
		return os.Mkdir(gen.dataDir(), 0o700)
	}
	if err := os.MkdirAll(newest.path(undoDir), 0o700); err != nil {
		return err
	}
	// The undo directory must be on the disk before the files leave, or a power cut could lose the newest generation.
	if err := mirror.SyncFileSystem(h.dir); err != nil {
		return err
	}
	newest.hasFiles = false
	return renameDurably(newest.dataDir(), gen.dataDir())
}

// rollBack abandons an interrupted transfer. A transfer moves the files of the previous generation (the parent) into
// h.unfinished, and logs each change to them in the parent's undo log. rollBack applies that log, moves the files back,
// and deletes h.unfinished.
func (h *history) rollBack(ctx context.Context) error {
	if err := h.finishThinning(); err != nil {
		return err
	}
	if h.unfinished == nil { // No transfer was interrupted, or it has just been finished.
		return nil
	}
	gen := h.unfinished
	// These two describe the files as fetched. Delete them first, so that a half-undone copy is never trusted.
	if err := errors.Join(os.RemoveAll(gen.path(fetchedFile)), os.RemoveAll(gen.path(stampsFile))); err != nil {
		return err
	}
	if parent := h.parent(); parent != nil {
		if err := mirror.RollBack(ctx, gen.dataDir(), parent.path(undoDir)); err != nil {
			return err
		}
		if err := renameDurably(gen.dataDir(), parent.dataDir()); err != nil {
			return err
		}
		parent.hasFiles = true
		if err := os.RemoveAll(parent.path(undoDir)); err != nil {
			return err
		}
	} else if before := h.at(gen.number - 1); before.isUndoLogOnDisk() {
		// A parent is on the disk, but not in h.usable. Deleting gen would destroy the files that its undo log needs.
		return fmt.Errorf("%s cannot be read, and older copies depend on it: check the disk, and write {} into that file",
			before.path(copyFile))
	}
	h.unfinished = nil
	h.nextNumber = gen.number
	return gen.remove()
}

// restore writes the files of a generation into a new directory: it copies the next generation that has files, and
// applies the undo logs between the two.
func (h *history) restore(ctx context.Context, gen generation, to string) error {
	if err := h.finishAbsorbing(); err != nil {
		return err
	}
	var undos []string
	numbers := generationNumbers(h.dir)
	for _, n := range numbers[sort.SearchInts(numbers, gen.number):] {
		if gen = h.at(n); exists(gen.dataDir()) {
			break
		}
		if exists(gen.path(undoDir)) {
			undos = append(undos, gen.path(undoDir))
		}
	}
	slices.Reverse(undos) // Each log leads one generation back, so the newest is applied first.
	return mirror.Restore(ctx, to, gen.dataDir(), undos...)
}

// pinNewest returns the newest generation for reading, and holds copiesLock until the step ends, so that no transfer
// changes it. A transfer moves the newest generation's files into an unfinished generation and updates them there. If
// such a generation exists, pinNewest first rolls it back, which returns the files.
func (t *task) pinNewest(ctx context.Context) (*generation, error) {
	if _, err := t.awaitLock(ctx, copiesLock); err != nil {
		return nil, err
	}
	copies := t.readHistory()
	if copies.unfinished == nil {
		return copies.find(newestGeneration)
	}
	// The rollback writes, so it needs dataLock too. Release that lock on return, and not at the end of the step,
	// because a failover needs it to activate a copy.
	lock, err := t.awaitLock(ctx, dataLock)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	copies = t.readHistory() // Another step may have finished the transfer during the wait.
	if err := copies.rollBack(ctx); err != nil {
		return nil, err
	}
	return copies.find(newestGeneration)
}

// awaitLock takes one of the workload's locks, and waits while another step has it.
func (t *task) awaitLock(ctx context.Context, which string) (*os.File, error) {
	for {
		lock, err := t.lock(which)
		if CodeOf(err) != CodeBusy { // It is taken, or has failed for a reason that waiting does not mend.
			return lock, err
		}
		if !wait.For(ctx, time.Second) { // ctx has ended.
			return lock, err
		}
	}
}
