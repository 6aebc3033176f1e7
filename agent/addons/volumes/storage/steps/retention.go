package steps

import (
	"context"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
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
	// all is sorted oldest first. Add up the gaps backwards from the newest, each limited to between 0 and longestGap,
	// so that a jump of the clock cannot expire the history.
	for i := len(all) - 2; i >= 0; i-- {
		age += min(max(0, all[i+1].At.Sub(all[i].At)), longestGap)
		if age >= History && len(all)-i >= minGenerations {
			return i // all[i] is the oldest to keep, and i generations precede it.
		}
	}
	return 0
}

// countExpendable returns how many of the oldest generations must be deleted to free the given bytes, and whether
// deleting them is enough. It spares the newest minKept generations. It also stops at a generation after which the
// data shrank sharply, since that may be the last copy before an accidental wipe, and at a disputed one.
func countExpendable(all []generation, minKept int, bytes int64) (n int, enough bool) {
	for ; bytes > 0 && n < len(all)-minKept; n++ {
		if all[n].disputed || all[n].Shrunk(all[n+1].Copy) {
			break
		}
		bytes -= all[n].cost()
	}
	return n, bytes <= 0
}

// countSurplus returns how many of the oldest generations to delete after a copy: the expired ones, and more for two
// goals. First, a fifth of the disk should stay free, since the kubelet deletes images below 15 %. Second, a duplicate
// of the newest copy should fit, since starting the workload here needs one. The second goal is ignored if that
// duplicate exists (staged), or if deletions cannot reach it. all is sorted oldest first, and must not be empty.
// The last generation until keep does not expire, and goes only for room. One that is on offer goes only if the disk's
// reserve is in use, and a disputed one never.
func countSurplus(all []generation, space Space, staged bool, keep time.Time) int {
	most := slices.IndexFunc(all, func(gen generation) bool { return gen.disputed || (gen.offered && space.room() >= 0) })
	if most < 0 {
		most = len(all)
	}
	minKept := minGenerations // The frequent copies of the last minutes must not displace those of the last hours.
	for i := range all {
		if isPassing(all, i) {
			minKept++
		}
	}
	expired := countExpired(all)
	if kept := lastUntil(all, keep); kept >= 0 {
		expired = min(expired, kept)
	}
	for _, gen := range all[:expired] {
		space.Free += gen.cost()
	}
	all = all[expired:]
	// The bytes to free for each goal. room is the free space minus the disk's reserve, and may be negative.
	missingForReserve := max(space.Total/5-space.Free, -space.room())
	missingForStart := all[len(all)-1].Size - space.room()
	n, _ := countExpendable(all, minKept, missingForReserve)
	if forStart, enough := countExpendable(all, minKept, missingForStart); enough && !staged {
		n = max(n, forStart)
	}
	return min(expired+n, most)
}

// removeOldest deletes the n oldest generations.
func (h *history) removeOldest(n int) error {
	if err := h.finishAbsorbing(); err != nil {
		return err
	}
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
	if err != nil {
		return true, nil // If the disk is full, the write will tell.
	}
	missing := need - space.room()
	if missing <= 0 {
		return true, nil
	}
	const minKept = 1 // The newest copy must outlast a transfer that fails.
	all := withUnsharedSizes(ctx, copies.usable)
	n, enough := countExpendable(all, minKept, missing)
	if !enough {
		return false, nil
	}
	t.report.Warn(fmt.Sprintf("has deleted the oldest %d of %d copies to make room for a new one", n, len(all)))
	return true, copies.removeOldest(n)
}

// withUnsharedSizes returns a clone of generations (oldest first) in which the method cost reports the bytes that each
// deletion frees. For a generation with full files, cost is normally the whole size. That is too high for copies made
// with rsync, which share unchanged files by hard links. The newest is never deleted, and so is not measured.
func withUnsharedSizes(ctx context.Context, generations []generation) []generation {
	all := slices.Clone(generations)
	for i, gen := range all {
		isNewest := i == len(all)-1
		if gen.hasFiles && !isNewest {
			// cost returns UndoSize if hasFiles is false, so store the measurement there. Lowering Size instead would
			// look like a loss of data to [Copy.Shrunk].
			all[i].hasFiles = false
			all[i].UndoSize = unsharedSize(ctx, gen.dataDir())
		}
	}
	return all
}

// unsharedSize returns the bytes that deleting a directory frees. Files with other hard links do not count.
func unsharedSize(ctx context.Context, dir string) (size int64) {
	_ = mirror.Walk(ctx, dir, func(e *mirror.Entry) error { // What cannot be read counts for nothing.
		if e.IsDir() || e.Stat.Nlink == 1 {
			size += e.Stat.Blocks * statBlockSize
		}
		return nil
	}, nil)
	return size
}
