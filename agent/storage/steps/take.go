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

// take fetches the data into an unfinished generation. One that an earlier attempt has left is continued.
func (t *task) take(ctx context.Context) error {
	if _, err := t.lock(copiesLock); err != nil {
		return err
	}
	if err := t.open(); err != nil {
		return err
	}
	h := t.history()
	if err := os.RemoveAll(filepath.Join(h.dir, "new")); err != nil { // the unfinished generation of an earlier release
		return err
	}
	if err := h.merge(ctx); err != nil {
		return err
	}
	present, err := h.measureLast(ctx)
	if err != nil {
		return err
	}
	need := max(0, t.args.Source.Size-present.Size)
	if len(h.usable) > 1 { // This copy will probably replace as much as the last one did.
		if _, err := t.makeRoom(ctx, &h, need+h.usable[len(h.usable)-2].UndoSize); err != nil {
			return err
		}
	}
	if enough, err := t.makeRoom(ctx, &h, need); err != nil || !enough {
		return errors.Join(t.noRoom(), err)
	}
	err = t.withinRoom(ctx, func(ctx context.Context) error { return t.fetch(ctx, h, present.Shape) })
	if errors.Is(err, unix.ENOSPC) {
		h = t.history()
		return errors.Join(t.noRoom(), h.rollBack(ctx))
	}
	return err
}

// measureLast summarises the files that the next transfer starts from.
func (h *history) measureLast(ctx context.Context) (mirror.Summary, error) {
	if h.unfinished != nil {
		return mirror.Measure(ctx, h.unfinished.data())
	}
	g := h.newest()
	if g == nil || g.number != h.free-1 {
		return mirror.Summary{}, nil
	}
	s, err := g.measure(ctx)
	if err == nil && g.Altered {
		err = g.save()
	}
	return s, err
}

func (t *task) noRoom() error {
	return fmt.Errorf("its disk has no room for the %d MB of %s: free some, or choose another place with %s", t.args.Source.Size>>20+1, t.args.Name, api.AppCommand("copy", t.args.Name, "--copy-on HOST:DIRECTORY"))
}

func (t *task) fetch(ctx context.Context, h history, shape uint64) error {
	if t.args.Source.Format < Format {
		g, err := t.takeRsync(ctx, h)
		if err != nil {
			return err
		}
		return writeJSON(g.path(fetchedFile), fetched{Ticket: t.args.Ticket})
	}
	if h.unfinished == nil {
		if err := h.begin(); err != nil {
			return err
		}
	}
	g := h.unfinished
	if err := os.RemoveAll(g.path(fetchedFile)); err != nil {
		return err
	}
	target := mirror.Target{Dir: g.data(), Stamps: readStamps(g.path(stampsFile), shape)}
	if before := h.at(g.number - 1); exists(before.path(undoDir)) && !exists(before.data()) {
		target.Undo = before.path(undoDir)
	}
	got, err := t.receive(ctx, target)
	if err != nil {
		return err
	}
	if shape, err = writeStamps(ctx, g.path(stampsFile), g.data(), got.Stamps); err != nil {
		return err
	}
	if !got.Consistent {
		return errInconsistent
	}
	return writeJSON(g.path(fetchedFile), fetched{t.args.Ticket, shape})
}

var errInconsistent = errors.New("the source changed during the last pass")

// readStamps returns the stamps of the last transfer, if the files still have the shape that it left.
func readStamps(path string, shape uint64) []byte {
	content, err := os.ReadFile(path)
	if err != nil || len(content) < 8 || binary.BigEndian.Uint64(content) != shape {
		return nil
	}
	return content[8:]
}

func writeStamps(ctx context.Context, path, dir string, stamps []byte) (shape uint64, err error) {
	s, err := mirror.Measure(ctx, dir)
	if err != nil {
		return 0, err
	}
	return s.Shape, durable.Replace(path, append(binary.BigEndian.AppendUint64(nil, s.Shape), stamps...), 0o600)
}

// receive connects to the host that gives, and takes what it sends.
func (t *task) receive(ctx context.Context, target mirror.Target) (mirror.Received, error) {
	request, send := io.Pipe()
	defer send.Close()
	defer context.AfterFunc(ctx, func() { request.Close() })()
	response, err := t.host.Dial(ctx, t.args.From, t.args.Ticket, struct {
		io.Reader
		io.Closer
	}{io.MultiReader(strings.NewReader(mirrorPass), request), request})
	if err != nil {
		return mirror.Received{}, err
	}
	defer response.Close()
	got, err := mirror.Receive(ctx, struct {
		io.Reader
		io.Writer
	}{response, send}, target)
	if err == nil {
		_, _ = io.Copy(io.Discard, response) // The other host hangs up first, when it has the confirmation.
	}
	return got, err
}

// keep finishes the generation that the Take with this ticket has fetched.
func (t *task) keep(ctx context.Context) error {
	h := t.history()
	var in fetched
	if h.unfinished == nil || t.args.Copy == nil || readJSON(h.unfinished.path(fetchedFile), &in) != nil || in.Ticket != t.args.Ticket {
		return errors.New("the copy that was fetched is not there any more")
	}
	closing := h.grandparent()
	if closing != nil && (!h.parent().Transient || h.replacesParent(*t.args.Copy)) {
		closing = nil
	}
	if err := h.finish(ctx, stored{Copy: *t.args.Copy, Shape: in.Shape}); err != nil {
		return err
	}
	h = t.history()
	var err error
	switch {
	case t.args.Stage:
		return t.stage(ctx, *h.newest())
	case t.args.StandBy:
		err = t.stage(ctx, *h.newest())
	default:
		err = t.unstage()
	}
	if err == nil && closing != nil {
		err = closing.compact(ctx)
		h = t.history()
	}
	if err != nil {
		return err
	}
	s, err := t.host.space(t.dir)
	if err != nil {
		return err
	}
	return h.removeOldest(surplus(h.usable, s, exists(t.staged())))
}

// finish makes the unfinished generation usable. It replaces its parent if no file has changed, or if that is thinned out.
func (h *history) finish(ctx context.Context, as stored) error {
	g := h.unfinished
	if h.replacesParent(as.Copy) {
		if err := writeJSON(g.path(mergeFile), as); err != nil {
			return err
		}
		return h.merge(ctx)
	}
	if parent := h.parent(); parent != nil {
		undo, err := mirror.Measure(ctx, parent.path(undoDir))
		if err != nil {
			return err
		}
		if undo.Files == 0 {
			as.Transient = as.Transient && parent.Transient
			return h.replaceParent(as)
		}
		parent.UndoSize = undo.Size
		if err := parent.save(); err != nil {
			return err
		}
	}
	g.stored = as
	if err := g.save(); err != nil {
		return err
	}
	return os.Remove(g.path(fetchedFile))
}

// back makes the data equal to a generation again. Only what has changed is written.
func (t *task) back(ctx context.Context) error {
	if _, err := t.disk(); err != nil {
		return err
	}
	if t.args.Source.Format < Format {
		if err := t.pullRsync(ctx, exactPass, t.data(), "--delete-before"); err != nil {
			return err
		}
		return mirror.Flush(t.data())
	}
	got, err := t.receive(ctx, mirror.Target{Dir: t.data(), TrustTimes: t.args.Source.Newest != nil && t.args.Source.Newest.Boot == t.host.Boot})
	if err == nil && !got.Consistent {
		return errInconsistent
	}
	return err
}
