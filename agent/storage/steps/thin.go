package steps

import (
	"context"
	"errors"
	"os"
	"time"

	"relevo.dev/relevo/agent/storage/mirror"
)

// Copies that are made every minute would fill the disk and the list. So each replaces the one before it, unless that
// would leave a gap of an hour: the undo log of the replaced one becomes a part of the log before it.

const (
	thinGap = time.Hour
	// mergeFile has the [stored] of an unfinished generation that replaces its parent. From then on the way is forward.
	mergeFile = "merge.json"
)

// grandparent returns the generation whose undo log leads from the parent of the unfinished one.
func (h *history) grandparent() *generation {
	if n := len(h.usable); n > 1 && h.parent() != nil && !h.usable[n-2].full && h.usable[n-2].number == h.usable[n-1].number-1 {
		return &h.usable[n-2]
	}
	return nil
}

// replacesParent reports whether the history can do without the parent of the unfinished generation.
func (h *history) replacesParent(as Copy) bool {
	parent, before := h.parent(), h.grandparent()
	return before != nil && parent.Transient && !parent.Altered && !parent.Shrunk(as) &&
		as.At.Sub(before.At).Abs() < thinGap && mirror.CanMerge(before.path(undoDir), parent.path(undoDir))
}

// merge finishes the generation that has a mergeFile, if there is one. Each part may be repeated.
func (h *history) merge(ctx context.Context) error {
	var as stored
	g, before := h.unfinished, (*generation)(nil)
	if g == nil || readJSON(g.path(mergeFile), &as) != nil {
		return nil
	}
	if before = h.grandparent(); before == nil {
		return errors.New("the copies before " + g.dir + " cannot be read: check the disk")
	}
	parent := h.parent()
	undo, err := mirror.Measure(ctx, parent.path(undoDir))
	if err != nil {
		return err
	}
	if err := mirror.Merge(before.path(undoDir), parent.path(undoDir)); err != nil {
		return err
	}
	before.UndoSize += undo.Size
	if err := before.save(); err != nil {
		return err
	}
	return h.replaceParent(as)
}

// replaceParent gives the files of the unfinished generation to its parent, whose undo log is empty.
func (h *history) replaceParent(as stored) error {
	g, parent := h.unfinished, h.parent()
	parent.stored = as
	if err := parent.save(); err != nil {
		return err
	}
	if err := rename(g.data(), parent.data()); err != nil {
		return err
	}
	parent.full, h.unfinished, h.free = true, nil, g.number
	return errors.Join(os.Rename(g.path(stampsFile), parent.path(stampsFile)), os.RemoveAll(parent.path(undoDir)), g.remove())
}

// compact shrinks the undo log that has just become final.
func (g *generation) compact(ctx context.Context) error {
	if err := mirror.Compact(ctx, g.path(undoDir)); err != nil {
		return err
	}
	undo, err := mirror.Measure(ctx, g.path(undoDir))
	if err != nil {
		return err
	}
	g.UndoSize = undo.Size
	return g.save()
}
