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

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/storage/mirror"
	"relevo.dev/relevo/agent/util/durable"
)

// fetched is the content of fetchedFile.
type fetched struct {
	Ticket string `json:"whole"`
	Shape  uint64 `json:"shape"`
}

// receiveCopy is the receiving end of a transfer. It makes room, and fetches the data into an unfinished generation, which
// commitCopy then finishes. It continues one that an earlier attempt has left, and rolls back if the disk fills up.
func (t *task) receiveCopy(ctx context.Context) error {
	if _, err := t.lock(copiesLock); err != nil {
		return err
	}
	if err := t.ensureDir(); err != nil {
		return err
	}
	copies := t.readHistory()
	if err := os.RemoveAll(filepath.Join(copies.dir, "new")); err != nil { // the unfinished generation of an earlier release
		return err
	}
	if err := copies.merge(ctx); err != nil {
		return err
	}
	present, err := copies.measureLast(ctx)
	if err != nil {
		return err
	}
	need := max(0, t.args.Source.Size-present.Size)
	if len(copies.usable) > 1 { // This copy will probably replace as much as the last one did.
		if _, err := t.makeRoom(ctx, &copies, need+copies.usable[len(copies.usable)-2].UndoSize); err != nil {
			return err
		}
	}
	if enough, err := t.makeRoom(ctx, &copies, need); err != nil || !enough {
		return errors.Join(t.noRoomError(), err)
	}
	err = t.withinRoom(ctx, func(ctx context.Context) error { return t.fetch(ctx, copies, present.Shape) })
	if errors.Is(err, unix.ENOSPC) {
		copies = t.readHistory()
		return errors.Join(t.noRoomError(), copies.rollBack(ctx))
	}
	return err
}

// measureLast summarises the files that the next transfer starts from.
func (h *history) measureLast(ctx context.Context) (mirror.Summary, error) {
	if h.unfinished != nil {
		return mirror.Measure(ctx, h.unfinished.dataDir())
	}
	gen := h.newest()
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
		t.args.Source.Size>>20+1, t.args.Name, api.AppCommand("copy", t.args.Name, "--copy-on HOST:DIRECTORY"))
}

// fetch receives the data into the unfinished generation, and marks that with the ticket if it is consistent. shape is
// the [mirror.Summary.Shape] of the files that it starts from.
func (t *task) fetch(ctx context.Context, copies history, shape uint64) error {
	if t.args.Source.Format < Format {
		gen, err := t.takeRsync(ctx, copies)
		if err != nil {
			return err
		}
		return writeJSON(gen.path(fetchedFile), fetched{Ticket: t.args.Ticket})
	}
	if copies.unfinished == nil {
		if err := copies.begin(); err != nil {
			return err
		}
	}
	g := copies.unfinished
	if err := os.RemoveAll(g.path(fetchedFile)); err != nil {
		return err
	}
	target := mirror.Target{Dir: g.dataDir(), Stamps: readStamps(g.path(stampsFile), shape)}
	if before := copies.at(g.number - 1); exists(before.path(undoDir)) && !exists(before.dataDir()) {
		target.Undo = before.path(undoDir)
	}
	got, err := t.receive(ctx, target)
	if err != nil {
		return err
	}
	if shape, err = writeStamps(ctx, g.path(stampsFile), g.dataDir(), got.Stamps); err != nil {
		return err
	}
	if !got.Consistent {
		return errInconsistent
	}
	return writeJSON(g.path(fetchedFile), fetched{Ticket: t.args.Ticket, Shape: shape})
}

var errInconsistent = errors.New("the source changed during the last pass")

// readStamps returns the stamps by which a transfer skips unchanged files. It returns nil if they are missing, or were
// saved for another shape, which means that the files have changed since.
func readStamps(path string, shape uint64) []byte {
	content, err := os.ReadFile(path)
	if err != nil || len(content) < 8 || binary.BigEndian.Uint64(content) != shape {
		return nil
	}
	return content[8:]
}

// writeStamps saves the stamps of a transfer into dir, after the [mirror.Summary.Shape] that dir has now. It returns
// that shape.
func writeStamps(ctx context.Context, path, dir string, stamps []byte) (shape uint64, err error) {
	summary, err := mirror.Measure(ctx, dir)
	if err != nil {
		return 0, err
	}
	return summary.Shape, durable.Replace(path, append(binary.BigEndian.AppendUint64(nil, summary.Shape), stamps...), 0o600)
}

// receive connects to the step [Give] on the host args.From, and mirrors what that sends into the target.
func (t *task) receive(ctx context.Context, target mirror.Target) (mirror.Received, error) {
	request, send := io.Pipe()
	defer send.Close()
	defer context.AfterFunc(ctx, func() { request.Close() })()
	response, err := t.host.Dial(ctx, t.args.From, t.args.Ticket, struct {
		io.Reader
		io.Closer
	}{
		Reader: io.MultiReader(strings.NewReader(mirrorPass), request),
		Closer: request,
	})
	if err != nil {
		return mirror.Received{}, err
	}
	defer response.Close()
	got, err := mirror.Receive(ctx, struct {
		io.Reader
		io.Writer
	}{
		Reader: response,
		Writer: send,
	}, target)
	if err == nil {
		_, _ = io.Copy(io.Discard, response) // The other host hangs up first, when it has the confirmation.
	}
	return got, err
}

// commitCopy finishes the generation that receiveCopy has fetched with the same ticket. It then updates or deletes the staged
// directory. Unless a move is waiting, it also compacts the history and deletes surplus generations.
func (t *task) commitCopy(ctx context.Context) error {
	copies := t.readHistory()
	var marker fetched
	if copies.unfinished == nil ||
		t.args.Copy == nil ||
		readJSON(copies.unfinished.path(fetchedFile), &marker) != nil ||
		marker.Ticket != t.args.Ticket {
		return errors.New("the copy that was fetched is not there any more")
	}
	// Each transient copy that is replaced adds its undo log to the grandparent's. When a transient parent is kept
	// instead, the grandparent's log has stopped growing, and is worth compacting.
	var toCompact *generation
	if grandparent := copies.grandparent(); grandparent != nil {
		parentIsKept := !copies.replacesParent(*t.args.Copy)
		if parentIsKept && copies.parent().Transient {
			toCompact = grandparent
		}
	}
	if err := copies.finish(ctx, generationInfo{Copy: *t.args.Copy, Shape: marker.Shape}); err != nil {
		return err
	}
	copies = t.readHistory()
	var err error
	switch {
	case t.args.StageForMove: // The pods may be stopped, so the clean-up below is left to the next copy.
		return t.stage(ctx, *copies.newest())
	case t.args.StageForFailover:
		err = t.stage(ctx, *copies.newest())
	default:
		err = t.unstage()
	}
	if err == nil && toCompact != nil {
		err = toCompact.compact(ctx)
		copies = t.readHistory()
	}
	if err != nil {
		return err
	}
	space, err := t.host.space(t.dir)
	if err != nil {
		return err
	}
	return copies.removeOldest(countSurplus(copies.usable, space, exists(t.stagedDir())))
}

// finish makes the unfinished generation usable, with a description. It takes the place of its parent if no file has
// changed, or if the history can do without the parent.
func (h *history) finish(ctx context.Context, info generationInfo) error {
	gen := h.unfinished
	if h.replacesParent(info.Copy) {
		if err := writeJSON(gen.path(mergeFile), info); err != nil {
			return err
		}
		return h.merge(ctx)
	}
	if parent := h.parent(); parent != nil {
		undo, err := mirror.Measure(ctx, parent.path(undoDir))
		if err != nil {
			return err
		}
		if undo.Files == 0 { // The transfer has changed nothing.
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

// rollBackData overwrites the data with the generation that another host sends. Only what differs is written.
func (t *task) rollBackData(ctx context.Context) error {
	if _, err := t.checkDisk(); err != nil {
		return err
	}
	if t.args.Source.Format < Format {
		if err := t.pullRsync(ctx, exactPass, t.dataDir(), "--delete-before"); err != nil {
			return err
		}
		return mirror.SyncFileSystem(t.dataDir())
	}
	got, err := t.receive(ctx, mirror.Target{
		Dir:        t.dataDir(),
		TrustTimes: t.args.Source.Newest != nil && t.args.Source.Newest.BootID == t.host.Boot,
	})
	if err == nil && !got.Consistent {
		return errInconsistent
	}
	return err
}
