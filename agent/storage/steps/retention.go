package steps

import (
	"context"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/storage/mirror"
)

const (
	// History is how far the copies reach back where there is room.
	History = 7 * 24 * time.Hour
	// minGenerations is how many are kept whatever their age, unless the next copy needs their room.
	minGenerations = 5
	// longestGap is the most that the time between two copies counts for. So a clock that jumps, or a cluster that was
	// off for a month, ages the history by a day.
	longestGap = 24 * time.Hour
)

// Generations are deleted only from the old end, since each undo log needs all later ones.

// cost returns at most how much room the deletion of a generation frees.
func (g generation) cost() int64 {
	if g.hasFiles {
		return g.Size
	}
	return g.UndoSize
}

// countExpired returns how many of the oldest generations can go, while the rest still reach back for [History] and
// number at least minGenerations.
func countExpired(all []generation) int {
	var age time.Duration
	for i := len(all) - 2; i >= 0; i-- {
		age += min(max(0, all[i+1].At.Sub(all[i].At)), longestGap)
		if age >= History && len(all)-i >= minGenerations {
			return i
		}
	}
	return 0
}

// countExpendable returns how many of the oldest generations have to go to free some bytes, and whether that is enough. The
// newest keep stay, and so does the last one before the data shrank: the later ones may be of an emptied directory.
func countExpendable(all []generation, keep int, bytes int64) (n int, enough bool) {
	for ; bytes > 0 && n < len(all)-keep; n++ {
		if all[n].Shrunk(all[n+1].Copy) {
			break
		}
		bytes -= all[n].cost()
	}
	return n, bytes <= 0
}

// countSurplus returns how many of the oldest generations to delete after a copy: the expired ones, and more to keep a
// fifth of the disk free, since the kubelet deletes images below 15 %. Unless a copy is staged, it also frees the room
// to start the workload here, if that can be reached.
func countSurplus(all []generation, space Space, staged bool) int {
	old := countExpired(all)
	for _, gen := range all[:old] {
		space.Free += gen.cost()
	}
	all = all[old:]
	n, _ := countExpendable(all, minGenerations, max(space.Total/5-space.Free, -space.room()))
	if forStart, enough := countExpendable(all, minGenerations, all[len(all)-1].Size-space.room()); enough && !staged {
		n = max(n, forStart)
	}
	return old + n
}

// removeOldest deletes the n oldest generations.
func (h *history) removeOldest(n int) error {
	for ; n > 0; n-- {
		if err := h.usable[0].remove(); err != nil {
			return err
		}
		h.usable = h.usable[1:]
	}
	return nil
}

// makeRoom deletes the oldest generations until need bytes fit, and reports whether they do. It deletes none if that
// would not be enough. A disk that cannot be measured counts as having room.
func (t *task) makeRoom(ctx context.Context, copies *history, need int64) (enough bool, err error) {
	space, err := t.host.space(t.dir)
	if err != nil || need <= space.room() {
		return true, nil
	}
	all := slices.Clone(copies.usable)
	for i, gen := range all {
		if gen.hasFiles && i < len(all)-1 { // rsync's generations share files
			all[i].hasFiles = false
			all[i].UndoSize = unsharedSize(ctx, gen.dataDir())
		}
	}
	n, enough := countExpendable(all, 1, need-space.room())
	if !enough {
		return false, nil
	}
	t.report.Warn(fmt.Sprintf("has deleted the oldest %d of %d copies to make room for a new one", n, len(all)))
	return true, copies.removeOldest(n)
}

// unsharedSize returns the bytes that deleting a directory frees. Files with other hard links do not count.
func unsharedSize(ctx context.Context, dir string) (size int64) {
	_ = mirror.Walk(ctx, dir, func(e *mirror.Entry) error { // What cannot be read counts for nothing.
		if e.IsDir() || e.Stat.Nlink == 1 {
			size += e.Stat.Blocks * 512
		}
		return nil
	}, nil)
	return size
}
