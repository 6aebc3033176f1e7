package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/data"
)

// Board is a member that could run an application.
type Board struct {
	Place
	data.Facts
	Absent       string // why nothing is known of it, or why it takes no pod
	Architecture string
	Unrequested  int64 // the memory that pods may still request
	Master       bool
}

// Need is what an application needs of a board.
type Need struct {
	api.AppInfo
	Size int64 // of its data
}

func (b Board) free() int64 { return max(0, min(b.Memory, b.Unrequested)) }

// Misfit tells why a board cannot run an application; "" = it can.
func (b Board) Misfit(n Need) string {
	need := n.Size
	if b.Newest != nil {
		need -= b.Newest.Size
	}
	switch {
	case b.Absent != "" || b.Unfit != "":
		return b.Board + ": " + cmp.Or(b.Absent, b.Unfit)
	case !slices.Contains(n.Architectures, b.Architecture):
		return fmt.Sprintf("%s is %s, and there is an image only for %s", b.Board, b.Architecture, strings.Join(n.Architectures, " and "))
	case b.free() < n.Memory:
		return fmt.Sprintf("%s has %d MB free, %d are needed", b.Board, b.free()>>20, n.Memory>>20)
	case b.Room <= max(0, need):
		return fmt.Sprintf("the disk of %s has room for %d MB, %d are needed", b.Board, max(0, b.Room)>>20, max(0, need)>>20+1)
	}
	return ""
}

// Choose returns the board that is named, or else the best but for one. why is set if there is none.
//
// The best has the data already, or a copy of it. Then comes one that is not the master, so that one loss does not
// take both, and then the one with the most memory that no pod has requested.
func Choose(boards []Board, n Need, named, but string) (_ Place, why []string) {
	if named != "" && !slices.ContainsFunc(boards, func(b Board) bool { return b.Board == named }) {
		return Place{}, []string{fmt.Sprintf("%.70s is no member: `relevo members` lists them", named)}
	}
	boards = slices.DeleteFunc(slices.Clone(boards), func(b Board) bool {
		if b.Board == but || named != "" && b.Board != named {
			return true
		}
		misfit := b.Misfit(n)
		if misfit != "" {
			why = append(why, misfit)
		}
		return misfit != ""
	})
	if len(boards) == 0 && why == nil {
		why = []string{"it needs another host than " + but}
	}
	if len(boards) == 0 {
		return Place{}, why
	}
	rank := func(b Board) int { return slices.Index([]bool{b.HasData, b.Newest != nil, !b.Master, true}, true) }
	return slices.MinFunc(boards, func(a, b Board) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(b.Unrequested, a.Unrequested), cmp.Compare(a.Board, b.Board))
	}).Place, nil
}

// ChooseSecond returns the board for the copies. One that lacks only memory is taken if there is no other, with why.
func ChooseSecond(boards []Board, n Need, named, but string) (Place, []string) {
	if second, why := Choose(boards, n, named, but); why == nil {
		return second, nil
	}
	less := n
	less.Memory = 0
	second, why := Choose(boards, less, named, but)
	if why == nil {
		_, why = Choose(boards, n, second.Board, but)
	}
	return second, why
}
