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
	// mergeFile has the [generationInfo] of an unfinished generation that replaces its parent. From then on the way is forward.
	mergeFile = "merge.json"
)

// grandparent returns the generation directly before the unfinished one's parent, if it is an undo log on top of that
// parent. Otherwise it returns nil.
func (h *history) grandparent() *generation {
	n := len(h.usable)
	if n > 1 && h.parent() != nil && !h.usable[n-2].hasFiles && h.usable[n-2].number == h.usable[n-1].number-1 {
		return &h.usable[n-2]
	}
	return nil
}

// replacesParent reports whether a new copy may take the place of the one before it. That one has to be a sound,
// transient copy, the data must not have shrunk since, and the gap in the history has to stay below thinGap.
func (h *history) replacesParent(next Copy) bool {
	parent := h.parent()
	grandparent := h.grandparent()
	return grandparent != nil && parent.Transient && !parent.Altered && !parent.Shrunk(next) &&
		next.At.Sub(grandparent.At).Abs() < thinGap && mirror.CanMerge(grandparent.path(undoDir), parent.path(undoDir))
}

// merge completes the replacement of a generation by the unfinished one, if a mergeFile says that it has begun: the
// parent's undo log joins the grandparent's. It can be repeated after a power cut.
func (h *history) merge(ctx context.Context) error {
	var info generationInfo
	gen := h.unfinished
	if gen == nil || readJSON(gen.path(mergeFile), &info) != nil {
		return nil
	}
	grandparent := h.grandparent()
	if grandparent == nil {
		return errors.New("the copies before " + gen.dir + " cannot be read: check the disk")
	}
	parent := h.parent()
	undo, err := mirror.Measure(ctx, parent.path(undoDir))
	if err != nil {
		return err
	}
	if err := mirror.Merge(grandparent.path(undoDir), parent.path(undoDir)); err != nil {
		return err
	}
	grandparent.UndoSize += undo.Size
	if err := grandparent.save(); err != nil {
		return err
	}
	return h.replaceParent(info)
}

// replaceParent gives the files of the unfinished generation to its parent, whose undo log is empty.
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
	parent.hasFiles = true
	h.unfinished = nil
	h.nextNumber = gen.number
	return errors.Join(os.Rename(gen.path(stampsFile), parent.path(stampsFile)), os.RemoveAll(parent.path(undoDir)), gen.remove())
}

// compact shrinks the generation's undo log, into which no more will be merged, and saves its new size.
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
