package steps

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/agent/api"
)

// AsidePrefix begins the name of a directory with data that was replaced.
const AsidePrefix = "aside-"

// reportAside tells the owner of such a directory, and the master, which offers to delete it.
func (t *task) reportAside(what, dir string) {
	t.report.Warn("has put " + what + " aside, in " + filepath.Join(Dir(t.args.Name, t.args.Disk), filepath.Base(dir)))
}

// ReportsAside reports whether a warning of a step for the named workload is that of reportAside.
func ReportsAside(warning, name string) bool { return strings.Contains(warning, name+"/"+AsidePrefix) }

// isAside reports whether a directory name can be that of unused data: aside-TIME, or "data" on a former primary.
func isAside(name string) bool {
	return name == "data" || (strings.HasPrefix(name, AsidePrefix) && !strings.Contains(name, "/"))
}

// putAside renames the data directory to aside-TIME, where it stays until the owner has it deleted. It returns that
// name, or "" if there is no data.
func (t *task) putAside() (string, error) {
	if !exists(t.dataDir()) {
		return "", nil
	}
	aside := t.host.newAsidePath(t.args.Name)
	t.reportAside("its former data", aside)
	return filepath.Base(aside), renameDurably(t.dataDir(), aside)
}

// newAsidePath returns an unused path, named after the current time, for data that is set aside.
func (h Host) newAsidePath(name string) string {
	dir := filepath.Join(h.Root, name, AsidePrefix+time.Now().Format("2006-01-02-150405"))
	for exists(dir) { // The clock was set back.
		dir += "+"
	}
	return dir
}

// retire takes the data directory out of use on a host that no longer runs the workload. If the data provably equals
// args.Copy, it becomes a stored copy, which expires in time, and "" is returned. Otherwise it is renamed to
// aside-TIME, and that name is returned.
func (t *task) retire(ctx context.Context) (any, error) {
	t.endTrace()
	if _, err := t.checkDisk(); err != nil {
		return "", err
	}
	if !exists(t.dataDir()) { // There is nothing to retire, as when the step is repeated.
		return "", nil
	}
	if t.args.Copy == nil { // The master knows of no copy that the data could equal.
		return t.putAside()
	}
	// Data that pods can still change, or that includes a link or mount to elsewhere, cannot serve as a copy.
	if len(t.host.PodsUsingData(t.args.Name)) > 0 || isSymlink(t.dataDir()) || len(mountsBelow(t.dataDir())) > 0 {
		return t.putAside()
	}
	summary, err := mirror.Measure(ctx, t.dataDir())
	if err != nil {
		return "", err
	}
	if sumOf(summary) != t.args.Copy.Sum { // It has changes that the copy lacks, so it must not expire.
		return t.putAside()
	}
	return "", t.makeGeneration(ctx, summary)
}

// makeGeneration renames the data directory into the history of copies, as the newest generation.
func (t *task) makeGeneration(ctx context.Context, summary mirror.Summary) error {
	copies := t.readHistory()
	// Only the last generation may be unfinished, so abandon an interrupted transfer before adding another.
	if err := copies.rollBack(ctx); err != nil {
		return err
	}
	gen := copies.next()
	gen.generationInfo = generationInfo{Copy: *t.args.Copy, Shape: summary.Shape}
	if err := errors.Join(os.RemoveAll(gen.dir), os.MkdirAll(gen.dir, 0o700)); err != nil {
		return err
	}
	// Save the description first: after a power cut, files without one would be deleted as an unfinished transfer.
	if err := gen.save(); err != nil {
		return err
	}
	return renameDurably(t.dataDir(), gen.dataDir())
}

// activation is noted before the data is in place, so that a repeated step knows its own work from older data.
type activation struct {
	Ticket      string `json:"ticket"`
	Copy        Copy   `json:"copy"`
	Fingerprint string `json:"fingerprint,omitempty"` // of the data before any pod had it
	Sum         string `json:"sum,omitempty"`         // likewise; that of Copy is about the inodes of another host
}

// activate makes a stored copy, or the set-aside directory args.Aside, the live data of this host, and returns its
// [Copy]. The present data is renamed to aside-TIME only when its replacement is ready. args.Ticket identifies the
// request, so that repeating it changes nothing.
func (t *task) activate(ctx context.Context) (any, error) {
	var previous activation
	markerPath := t.activationPath()
	// The marker is written after the old data is gone and before the new data arrives. So data beside a marker with
	// this ticket is the result of an earlier attempt at this request.
	alreadyDone := readJSON(markerPath, &previous) == nil && previous.Ticket == t.args.Ticket && exists(t.dataDir())
	if alreadyDone {
		return previous.Copy, nil
	}
	if _, err := t.checkDisk(); err != nil {
		return nil, err
	}
	prepare := t.prepareGeneration
	if IsInherited(t.args.Aside) {
		prepare = t.prepareInherited
	} else if t.args.Aside != "" {
		prepare = t.prepareAside
	}
	dir, copied, err := prepare(ctx)
	if err != nil {
		return nil, errors.Join(err, t.unstage()) // Free the room of a half-made duplicate.
	}
	if dir == t.dataDir() { // args.Aside names the data that this host had as a former primary, which is in place.
		return copied, nil
	}
	if _, err := t.putAside(); err != nil {
		return nil, err
	}
	marker := activation{Ticket: t.args.Ticket, Copy: copied}
	marker.Fingerprint, marker.Sum = t.fingerprint(ctx, dir)
	if err := writeJSON(markerPath, marker); err != nil {
		return nil, err
	}
	if err := renameDurably(dir, t.dataDir()); err != nil {
		return nil, err
	}
	if sourceDir := filepath.Dir(dir); sourceDir != t.dir {
		// For lack of room, a stored copy's own files (copies/N/data) have become the data. Its description stays, so that
		// no later copy gets its number.
		return copied, os.RemoveAll(filepath.Join(sourceDir, stampsFile))
	}
	return copied, t.unstage()
}

// prepareAside returns a directory with the set-aside data that args.Aside names, ready to become the data: a
// duplicate if there is room, else the original.
func (t *task) prepareAside(ctx context.Context) (string, Copy, error) {
	dir := filepath.Join(t.dir, t.args.Aside)
	copied, err := describeAside(ctx, dir)
	if err != nil {
		return dir, copied, err
	}
	alreadyInPlace := dir == t.dataDir() // The unused data of a former primary is still named "data".
	if alreadyInPlace || !t.fits(copied.Size) {
		return dir, copied, nil
	}
	return t.stagedDir(), copied, mirror.Restore(ctx, t.stagedDir(), dir)
}

// prepareGeneration returns a directory with the files of generation args.Number (0 is the newest), ready to be
// renamed to the live data. Normally that is a duplicate in the staged directory. Without room for a duplicate it is
// the newest generation's own directory; the older generations depend on those files and are deleted, which requires
// args.InPlace.
func (t *task) prepareGeneration(ctx context.Context) (string, Copy, error) {
	copies := t.readHistory()
	if gen, err := copies.find(t.args.Number); err == nil && gen == copies.newest() && t.isStaged(ctx, *gen) {
		// The duplicate was made ahead of a move or failover. Date it by when it last equalled the live data, since
		// only later writes are lost.
		gen.At = t.confirmedAt(gen.Copy)
		if gen.Altered {
			t.report.Warn("has started it from a copy that may be damaged: check the data")
		}
		return t.stagedDir(), gen.Copy, nil
	}
	// A transfer moves the newest generation's files into a new generation and updates them there. If one was
	// interrupted, undo that, so that the newest generation is complete again.
	if err := copies.rollBack(ctx); err != nil {
		return "", Copy{}, err
	}
	wanted, err := copies.find(t.args.Number)
	if err != nil {
		return "", Copy{}, err
	}
	copies.markAltered(ctx)
	if wanted.Altered {
		t.report.Warn("has started it from a copy whose files were changed outside relevo: check the data, and see " + api.AppCommand("restore", t.args.Name, "--dry-run") + " for other copies")
	}
	// Updating an existing duplicate is cheaper than making a new one, but needs full files and not an undo log.
	hasDuplicate := exists(t.stagedStampsPath())
	if wanted.hasFiles && hasDuplicate {
		if err := t.stage(ctx, *wanted, stagedBase{}); err != nil {
			return t.stagedDir(), wanted.Copy, err
		}
		if exists(t.stagedDir()) { // Otherwise stage has deleted it for lack of room.
			return t.stagedDir(), wanted.Copy, nil
		}
	}
	return t.rebuildOrUseInPlace(ctx, &copies, wanted)
}

// rebuildOrUseInPlace returns a directory with the files of the stored copy wanted, ready to be renamed to the live
// data. If there is room, it builds a duplicate in the staged directory. Otherwise it returns the copy's own directory
// and deletes all older copies, which are stored as differences from those files.
func (t *task) rebuildOrUseInPlace(ctx context.Context, copies *history, wanted *generation) (string, Copy, error) {
	// Delete an earlier duplicate first, so that its room counts as free.
	if err := t.unstage(); err != nil {
		return "", Copy{}, err
	}
	usableInPlace := wanted == copies.newest() && wanted.hasFiles
	olderCopies := len(copies.usable) - 1
	switch {
	case t.fits(wanted.Size):
		return t.stagedDir(), wanted.Copy, t.withinRoom(ctx, func(ctx context.Context) error {
			return copies.restore(ctx, *wanted, t.stagedDir())
		})
	case !usableInPlace:
		return "", Copy{}, fmt.Errorf("its disk has no room for the %d MB of that copy: free some", megabytesAbove(wanted.Size))
	case olderCopies > 0 && !t.args.InPlace: // The operator has not agreed to lose them.
		return "", Copy{}, &step.Error{
			Code: CodeNoRoom,
			Text: fmt.Sprintf("its disk has no room for the %d MB of %s beside the copies: free some, or add --in-place, which deletes the older copies there",
				megabytesAbove(wanted.Size), t.args.Name),
		}
	}
	return wanted.dataDir(), wanted.Copy, copies.removeOldest(olderCopies)
}

// markAltered sets Altered, in memory, on the generations whose files were changed outside relevo. It goes from newest
// to oldest: a generation without files of its own is rebuilt from the next newer one, and so inherits its mark.
func (h *history) markAltered(ctx context.Context) {
	newerIsAltered := false
	for i := range slices.Backward(h.usable) {
		gen := &h.usable[i]
		// A change shows only in full files, against the hash of their metadata (Shape) saved with the copy.
		if gen.hasFiles && gen.Shape != unknownShape {
			_, _ = gen.measureAndMarkAltered(ctx) // Restoring it reports what cannot be read.
		}
		gen.Altered = gen.Altered || (newerIsAltered && !gen.hasFiles)
		newerIsAltered = gen.Altered
	}
}
