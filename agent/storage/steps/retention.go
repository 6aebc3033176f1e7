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
	if g.full {
		return g.Size
	}
	return g.UndoSize
}

// expired returns how many of the oldest generations the history does not need.
func expired(all []generation) int {
	var age time.Duration
	for i := len(all) - 2; i >= 0; i-- {
		age += min(max(0, all[i+1].At.Sub(all[i].At)), longestGap)
		if age >= History && len(all)-i >= minGenerations {
			return i
		}
	}
	return 0
}

// expendable returns how many of the oldest generations have to go to free some bytes, and whether that is enough. The
// newest keep stay, and so does the last one before the data shrank: the later ones may be of an emptied directory.
func expendable(all []generation, keep int, bytes int64) (n int, enough bool) {
	for ; bytes > 0 && n < len(all)-keep; n++ {
		if all[n].Shrunk(all[n+1].Copy) {
			break
		}
		bytes -= all[n].cost()
	}
	return n, bytes <= 0
}

// surplus returns how many of the oldest generations go after a copy. History leaves a fifth of the disk free, since
// the kubelet deletes images below 15 %, and if it can, the room to start the application, unless a copy stands by.
func surplus(all []generation, s Space, staged bool) int {
	old := expired(all)
	for _, g := range all[:old] {
		s.Free += g.cost()
	}
	all = all[old:]
	n, _ := expendable(all, minGenerations, max(s.Total/5-s.Free, -s.room()))
	if forStart, enough := expendable(all, minGenerations, all[len(all)-1].Size-s.room()); enough && !staged {
		n = max(n, forStart)
	}
	return old + n
}

func (h *history) removeOldest(n int) error {
	for ; n > 0; n-- {
		if err := h.usable[0].remove(); err != nil {
			return err
		}
		h.usable = h.usable[1:]
	}
	return nil
}

// makeRoom deletes old generations for a new one, but only if that is proven to be enough.
func (t *task) makeRoom(ctx context.Context, h *history, need int64) (enough bool, err error) {
	s, err := t.host.space(t.dir)
	if err != nil || need <= s.room() {
		return true, nil
	}
	all := slices.Clone(h.usable)
	for i, g := range all {
		if g.full && i < len(all)-1 { // rsync's generations share files
			all[i].full, all[i].UndoSize = false, unsharedSize(ctx, g.data())
		}
	}
	n, enough := expendable(all, 1, need-s.room())
	if !enough {
		return false, nil
	}
	t.report.Warn(fmt.Sprintf("has deleted the oldest %d of %d copies to make room for a new one", n, len(all)))
	return true, h.removeOldest(n)
}

func unsharedSize(ctx context.Context, dir string) (size int64) {
	_ = mirror.Walk(ctx, dir, func(e *mirror.Entry) error { // What cannot be read counts for nothing.
		if e.IsDir() || e.Stat.Nlink == 1 {
			size += e.Stat.Blocks * 512
		}
		return nil
	}, nil)
	return size
}
