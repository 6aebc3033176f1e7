package steps

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
)

// Copies that are made every minute would fill the disk and the list. So once they are no longer recent, only one for
// each hour stays. The others are absorbed: their undo logs are appended to that of the generation before, by renames.
// Their numbers are not used again.

const (
	// recentFor is how long a transient generation stays after the next one was made: a quarter of an hour to notice a
	// mistake, and as long again to get to a terminal.
	recentFor = 30 * time.Minute
	// thinGap is the gap that thinning does not leave.
	thinGap = time.Hour
	// mergeFile has the [generationInfo] of an unfinished generation with which release 9 or an older one was replacing
	// its parent.
	mergeFile = "merge.json"
)

// isRecent reports whether all[i] was the newest generation until less than recentFor ago.
func isRecent(all []generation, i int) bool {
	last := len(all) - 1
	return i == last || (!offRecent && all[last].At.Sub(all[i+1].At).Abs() < recentFor)
}

// isPassing reports whether all[i] is one of the frequent copies between the newest and the hourly ones.
func isPassing(all []generation, i int) bool {
	return i < len(all)-1 && all[i].Transient && isRecent(all, i)
}

// leadsTo reports whether the generation is stored as an undo log against another.
func (g generation) leadsTo(next generation) bool { return !g.hasFiles && g.base() == next.number }

// mayAbsorb reports whether the generation after all[keeper] can go. It must be transient, unaltered and not on offer,
// the data must not have shrunk sharply after it, and the gap must stay below thinGap.
func mayAbsorb(all []generation, keeper int) bool {
	before := all[keeper]
	gen := all[keeper+1]
	after := all[keeper+2]
	expendable := gen.Transient && !gen.Altered && !gen.offered && !gen.Shrunk(after.Copy)
	return expendable && before.leadsTo(gen) && gen.leadsTo(after) && after.At.Sub(before.At).Abs() < thinGap
}

// thin absorbs the generations that are due, and compacts each undo log that will absorb no more.
func (h *history) thin(ctx context.Context) error {
	for keeper := 0; keeper+1 < len(h.usable) && !isRecent(h.usable, keeper+1); {
		gen := &h.usable[keeper]
		next := h.usable[keeper+1]
		if mayAbsorb(h.usable, keeper) && mirror.CanMerge(gen.path(undoDir), next.path(undoDir)) {
			if err := h.absorb(keeper); err != nil {
				return err
			}
			continue
		}
		if gen.Redundant && !next.offered {
			if err := gen.compact(ctx); err != nil {
				return err
			}
		}
		keeper++
	}
	return nil
}

// absorb deletes the generation after h.usable[keeper]. One write decides that, and from then on the way is forward.
func (h *history) absorb(keeper int) error {
	gen := &h.usable[keeper]
	next := h.usable[keeper+1]
	gen.Base = next.base()
	gen.UndoSize += next.UndoSize // An estimate, which compact replaces by a measurement.
	gen.Redundant = true
	if err := gen.save(); err != nil {
		return err
	}
	h.usable = slices.Delete(h.usable, keeper+1, keeper+2)
	h.absorbed = append(h.absorbed, absorption{keeper: *gen, gone: next})
	return h.finishAbsorbing()
}

// absorption is a generation that is no longer offered, and whose undo log may not be part of its keeper's yet.
type absorption struct{ keeper, gone generation }

// finishAbsorbing moves the undo logs of h.absorbed. It can be repeated after a power cut. Until it has succeeded their
// keepers can be neither restored nor deleted.
func (h *history) finishAbsorbing() error {
	for ; len(h.absorbed) > 0; h.absorbed = h.absorbed[1:] {
		next := h.absorbed[0]
		if err := mirror.Merge(next.keeper.path(undoDir), next.gone.path(undoDir)); err != nil {
			return err
		}
		if err := next.gone.remove(); err != nil {
			return err
		}
	}
	return nil
}

// finishThinning completes what a power cut has interrupted, also under an older release.
func (h *history) finishThinning() error {
	var info generationInfo
	gen := h.unfinished
	if gen == nil || readJSON(gen.path(mergeFile), &info) != nil {
		return h.finishAbsorbing()
	}
	// A part of the parent's log may be in that of the generation before it, so the parent has to be absorbed.
	before := h.at(gen.number - 2)
	if readJSON(before.path(copyFile), &before.generationInfo) != nil { // It was readable when mergeFile was written.
		return errors.New("the copies before " + gen.dir + " cannot be read: check the disk")
	}
	before.Base = gen.number
	gen.generationInfo = info
	if err := before.save(); err != nil {
		return err
	}
	if err := gen.save(); err != nil {
		return err
	}
	*h = readHistory(h.dir)
	return errors.Join(h.finishAbsorbing(), os.Remove(gen.path(mergeFile)))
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
	g.Redundant = false
	return g.save()
}
