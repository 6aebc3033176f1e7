package steps

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/durable"
)

// fetched is the content of fetchedFile.
type fetched struct {
	Ticket string `json:"whole"`
	Shape  uint64 `json:"shape"`
}

// receiveCopy is the receiving end of a transfer. It deletes old copies if room is short, and fetches the data into an
// unfinished generation, which commitCopy later finishes. It resumes an interrupted transfer, and rolls back if the
// disk fills up.
func (t *task) receiveCopy(ctx context.Context) error {
	if _, err := t.lock(copiesLock); err != nil {
		return err
	}
	if err := t.ensureDir(); err != nil {
		return err
	}
	copies := t.readHistory()
	if err := os.RemoveAll(filepath.Join(copies.dir, "new")); err != nil { // an unfinished generation that an older release has left
		return err
	}
	if err := copies.finishThinning(); err != nil {
		return err
	}
	present, err := copies.measureTransferBase(ctx)
	if err != nil {
		return err
	}
	need := max(0, t.args.Source.Size-present.Size)
	if err := t.makeRoomForTransfer(ctx, &copies, need); err != nil {
		return err
	}
	err = t.withinRoom(ctx, func(ctx context.Context) error { return t.fetch(ctx, copies, present) })
	if errors.Is(err, unix.ENOSPC) {
		copies = t.readHistory() // fetch may have added the unfinished generation.
		return errors.Join(t.noRoomError(), copies.rollBack(ctx))
	}
	return err
}

// makeRoomForTransfer deletes the oldest copies until the data can grow by need bytes, and fails if it cannot.
func (t *task) makeRoomForTransfer(ctx context.Context, copies *history, need int64) error {
	// The transfer also needs room for an undo log of what it overwrites. Estimate that by the previous transfer's log,
	// which is stored with the second newest copy. Try to free room for both, but fail only if need itself does not
	// fit.
	if len(copies.usable) > 1 {
		lastUndoSize := copies.usable[len(copies.usable)-2].UndoSize
		if _, err := t.makeRoom(ctx, copies, need+lastUndoSize); err != nil {
			return err
		}
	}
	if enough, err := t.makeRoom(ctx, copies, need); err != nil || !enough {
		return errors.Join(t.noRoomError(), err)
	}
	return nil
}

// measureTransferBase summarises the files that the next transfer will update: those of an interrupted transfer, else those of
// the newest generation. The summary is zero if the transfer will start empty. If the newest generation was changed
// outside relevo, its Altered flag is saved to disk.
func (h *history) measureTransferBase(ctx context.Context) (mirror.Summary, error) {
	if h.unfinished != nil {
		return mirror.Measure(ctx, h.unfinished.dataDir())
	}
	gen := h.newest()
	// A transfer takes over files only from the generation whose number directly precedes its own.
	if gen == nil || gen.number != h.nextNumber-1 {
		return mirror.Summary{}, nil
	}
	summary, err := gen.measureAndMarkAltered(ctx)
	if err == nil && gen.Altered {
		err = gen.save()
	}
	return summary, err
}

// noRoomError returns the failure of a copy that does not fit on this host's disk.
func (t *task) noRoomError() error {
	return fmt.Errorf("its disk has no room for the %d MB of %s: free some, or choose another place with %s",
		megabytesAbove(t.args.Source.Size), t.args.Name, api.AppCommand("copy", t.args.Name, "--copy-on HOST:DIRECTORY"))
}

// fetch receives the data into the unfinished generation, which it creates if needed. If the result is a consistent
// snapshot, it writes fetchedFile with the transfer's ID (args.Ticket), as commitCopy requires. present describes
// the files before the transfer, and validates the saved stamps by which unchanged files are skipped.
func (t *task) fetch(ctx context.Context, copies history, present mirror.Summary) error {
	if copies.unfinished == nil {
		if err := copies.begin(); err != nil {
			return err
		}
	}
	g := copies.unfinished
	// An earlier transfer may have marked these files as consistent, and they are about to change.
	if err := os.RemoveAll(g.path(fetchedFile)); err != nil {
		return err
	}
	target, err := copies.openTarget(ctx, present)
	if err != nil {
		return err
	}
	received, err := t.receive(ctx, target)
	if err != nil {
		return err
	}
	ctx, cancel := withGrace(ctx)
	defer cancel()
	summary, err := mirror.Measure(ctx, g.dataDir())
	if err != nil {
		return err
	}
	// The parent may get these files, which its stamps do not describe.
	if err := os.RemoveAll(copies.at(g.number - 1).path(stampsFile)); err != nil {
		return err
	}
	// Save the stamps (per-file hashes) even of an inconsistent result, so that the next attempt skips what has arrived.
	if err := writeStamps(g.path(stampsFile), summary.Shape, received.Stamps); err != nil {
		return err
	}
	if !received.Consistent {
		return errInconsistent
	}
	return writeJSON(g.path(fetchedFile), fetched{Ticket: t.args.Ticket, Shape: summary.Shape})
}

// An interrupted transfer is undone, and not continued, up to this length of its undo log and this much new data, which
// is not logged.
const (
	maxUndoneBatches = 8
	maxUndoneGrowth  = 64 << 20
)

// openTarget prepares the unfinished generation for a transfer. present describes its files. The sender
// relies on stamps down to the block, so they are offered only for exactly the files that they were saved with.
func (h *history) openTarget(ctx context.Context, present mirror.Summary) (mirror.Target, error) {
	shape := present.Shape
	gen := h.unfinished
	target := mirror.Target{Dir: gen.dataDir(), Stamps: readStamps(gen.path(stampsFile), shape)}
	if exists(gen.path(stampsFile)) { // A transfer has reached its end, and was not kept.
		if err := errors.Join(os.Remove(gen.path(stampsFile)), durable.Sync(gen.dir)); err != nil {
			return target, err
		}
	}
	parent := h.at(gen.number - 1)
	if !parent.isUndoLogOnDisk() {
		return target, nil
	}
	// The files were taken from the previous copy, which stays restorable only if each change is logged.
	target.Undo = parent.path(undoDir)
	batches, err := mirror.Batches(target.Undo)
	if err != nil || target.Stamps != nil || batches > maxUndoneBatches || !exists(parent.path(stampsFile)) {
		return target, err
	}
	if before := h.parent(); batches > 0 && before != nil && present.Size-before.Size > maxUndoneGrowth {
		return target, nil
	}
	if batches > 0 { // Sending that little again is cheaper than comparing all content.
		if err := mirror.RollBack(ctx, target.Dir, target.Undo); err != nil {
			// A damaged log must not stop the copies. Without the stamps the next attempt does not come here.
			return target, errors.Join(err, os.Remove(parent.path(stampsFile)))
		}
		summary, err := mirror.Measure(ctx, target.Dir)
		if err != nil {
			return target, err
		}
		shape = summary.Shape
	}
	target.Stamps = readStamps(parent.path(stampsFile), shape)
	return target, nil
}

var errInconsistent = errors.New("the source changed during the last pass")

// readStamps returns the saved stamps, the per-file hashes by which a transfer skips unchanged files. The result is nil
// if the file is missing, or was saved under another key because the directory has changed since.
func readStamps(path string, key uint64) []byte {
	const keyBytes = 8
	content, err := os.ReadFile(path)
	if err != nil || len(content) < keyBytes || binary.BigEndian.Uint64(content) != key {
		return nil
	}
	return content[keyBytes:]
}

// writeStamps saves the stamps of the last transfer into a directory. key is a hash of that directory's metadata.
func writeStamps(path string, key uint64, stamps []byte) error {
	return durable.Replace(path, append(binary.BigEndian.AppendUint64(nil, key), stamps...), 0o600)
}

// receive mirrors into the target what the step [Give] sends.
func (t *task) receive(ctx context.Context, target mirror.Target) (got mirror.Received, err error) {
	mountID := t.host.mountID(target.Dir)
	err = t.withSender(ctx, func(conn io.ReadWriter) (err error) {
		got, err = mirror.Receive(ctx, conn, target)
		return err
	})
	if err != nil {
		return got, err
	}
	// The last sync says nothing of writes that went to an earlier mount.
	return got, t.host.checkMount(target.Dir, mountID)
}

// withSender connects to the step that offers args.Ticket on the host args.From, for the duration of talk.
func (t *task) withSender(ctx context.Context, talk func(io.ReadWriter) error) error {
	request, send := io.Pipe()
	defer send.Close()
	defer context.AfterFunc(ctx, func() { request.Close() })()
	// The request and the response are the two directions of one connection.
	response, err := t.host.Dial(ctx, t.args.From, t.args.Ticket, struct {
		io.Reader
		io.Closer
	}{
		Reader: io.MultiReader(strings.NewReader(mirrorPass), request),
		Closer: request,
	})
	if err != nil {
		return err
	}
	defer response.Close()
	err = talk(struct {
		io.Reader
		io.Writer
	}{
		Reader: response,
		Writer: send,
	})
	if err == nil {
		_, _ = io.Copy(io.Discard, response) // The other host hangs up first, when it has the confirmation.
	}
	return err
}

// commitCopy adds the generation that receiveCopy has fetched to the usable copies; args.Ticket must name the same
// transfer. If a move or failover may follow, it updates the staged directory, a duplicate that is ready to become the
// live data; otherwise it deletes that directory. Unless a move is waiting, it then thins the history and deletes
// surplus generations.
func (t *task) commitCopy(ctx context.Context) error {
	ctx, cancel := withGrace(ctx)
	defer cancel()
	copies := t.readHistory()
	var marker fetched
	if copies.unfinished == nil ||
		t.args.Copy == nil ||
		readJSON(copies.unfinished.path(fetchedFile), &marker) != nil ||
		marker.Ticket != t.args.Ticket {
		return errors.New("the copy that was fetched is not there any more")
	}
	base := t.findStagedBase(ctx, copies) // Ask now: finish changes the history.
	if parent := copies.parent(); parent != nil {
		parent.Transient = parent.Transient && !t.args.KeepPrevious
		parent.Altered = parent.Altered || t.args.PreviousDamaged
	}
	if err := copies.finish(ctx, generationInfo{Copy: *t.args.Copy, Shape: marker.Shape, Ticket: marker.Ticket}); err != nil {
		return err
	}
	copies = t.readHistory()
	var err error
	switch {
	case t.args.StageForMove: // The pods may be stopped, so the clean-up below is left to the next copy.
		return t.stage(ctx, *copies.newest(), base)
	case t.args.StageForFailover:
		err = t.stage(ctx, *copies.newest(), base)
	default:
		err = t.unstage()
	}
	if err != nil {
		return err
	}
	t.markOffered(&copies)
	if err := copies.thin(ctx); err != nil {
		return err
	}
	space, err := t.host.space(t.dir)
	if err != nil {
		return err
	}
	return copies.removeOldest(countSurplus(copies.usable, space, exists(t.stagedDir()), t.args.Until))
}

// finish turns the unfinished generation into a usable copy described by info. The previous copy (its parent) stays as
// an undo log. Only if no file has changed does the parent get the new description instead.
func (h *history) finish(ctx context.Context, info generationInfo) error {
	gen := h.unfinished
	if parent := h.parent(); parent != nil {
		undo, err := mirror.Measure(ctx, parent.path(undoDir))
		if err != nil {
			return err
		}
		if undo.Files == 0 { // The transfer has changed nothing.
			// If the parent was to be kept, its replacement must be too.
			info.Transient = info.Transient && parent.Transient
			return h.replaceParent(info)
		}
		parent.UndoSize = undo.Size
		if err := parent.save(); err != nil {
			return err
		}
	}
	gen.generationInfo = info
	if err := gen.save(); err != nil {
		return err
	}
	return os.Remove(gen.path(fetchedFile))
}

// replaceParent gives the previous generation (the parent) info and the files of h.unfinished, which is then deleted.
// The parent's undo log must be empty, since a number stands for one content.
func (h *history) replaceParent(info generationInfo) error {
	gen := h.unfinished
	parent := h.parent()
	parent.generationInfo = info
	if err := parent.save(); err != nil {
		return err
	}
	if err := renameDurably(gen.dataDir(), parent.dataDir()); err != nil {
		return err
	}
	return errors.Join(os.Rename(gen.path(stampsFile), parent.path(stampsFile)), os.RemoveAll(parent.path(undoDir)), gen.remove())
}

// rollBackData overwrites the data with the generation that another host sends. Only what differs is written.
func (t *task) rollBackData(ctx context.Context) error {
	if _, err := t.checkDisk(); err != nil {
		return err
	}
	// The copy was made from this host's data, so large files that have not changed since need not be read.
	target := mirror.Target{Dir: t.dataDir()}
	if copied := t.args.Source.Newest; copied != nil && copied.MountID == t.host.mountID(target.Dir) {
		target.TrustTimesBefore = copied.At
	}
	got, err := t.receive(ctx, target)
	if err == nil && !got.Consistent {
		return errInconsistent
	}
	return err
}
