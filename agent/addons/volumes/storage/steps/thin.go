package steps

import (
	"context"
	"errors"
	"os"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
)

// Copies that are made every minute would fill the disk and the list. So each replaces the one before it, unless that
// would leave a gap of an hour: the undo log of the replaced one becomes a part of the log before it.

const (
	thinGap = time.Hour
	// mergeFile has the [generationInfo] of an unfinished generation that replaces its parent. From then on the way is forward.
	mergeFile = "merge.json"
)

// grandparent returns the second generation before h.unfinished, provided that it is stored as an undo log against the
// parent, the generation between the two. Otherwise it returns nil.
func (h *history) grandparent() *generation {
	n := len(h.usable)
	if n < 2 || h.parent() == nil {
		return nil
	}
	parent := &h.usable[n-1]
	before := &h.usable[n-2]
	if !before.hasFiles && before.number == parent.number-1 {
		return before
	}
	return nil
}

// replacesParent reports whether the new copy, next, may replace the previous copy (its parent), which thins out
// frequent copies. The parent must be marked transient and be unaltered, the data must not have shrunk sharply since,
// and the resulting gap in the history must be shorter than thinGap.
func (h *history) replacesParent(next Copy) bool {
	parent := h.parent()
	grandparent := h.grandparent()
	if grandparent == nil { // No older undo log could take over the parent's.
		return false
	}
	parentExpendable := parent.Transient && !parent.Altered && !parent.Shrunk(next)
	gapIsShort := next.At.Sub(grandparent.At).Abs() < thinGap
	return parentExpendable && gapIsShort && mirror.CanMerge(grandparent.path(undoDir), parent.path(undoDir))
}

// merge thins out frequent copies: the newly fetched copy (h.unfinished) replaces the previous one (its parent). It
// does nothing unless mergeFile records that decision, and can be repeated after a power cut.
//
// Only the newest copy has files. Each older one is an undo log, which turns the next newer copy back into it. The
// grandparent's log starts from the parent, so it must absorb the parent's log before the parent goes.
func (h *history) merge(ctx context.Context) error {
	var info generationInfo
	gen := h.unfinished
	if gen == nil || readJSON(gen.path(mergeFile), &info) != nil {
		return nil
	}
	grandparent := h.grandparent()
	if grandparent == nil { // It was readable when mergeFile was written.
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
	grandparent.UndoSize += undo.Size // An estimate, which compact replaces by a measurement.
	if err := grandparent.save(); err != nil {
		return err
	}
	return h.replaceParent(info)
}

// replaceParent stores the newly fetched copy under the number of the previous generation (its parent): the parent
// gets info and the files of h.unfinished, which is then deleted. The parent's undo log must be empty or already
// merged.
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
