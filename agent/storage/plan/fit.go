package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/storage/steps"
)

// HostInfo is a member that could run an application.
type HostInfo struct {
	Place
	steps.Facts
	Absent       string // why nothing is known of it, or why it takes no pod
	Architecture string
	Unrequested  int64 // the memory that pods may still request
	Master       bool
}

// Need is what an application needs of a host.
type Need struct {
	api.AppInfo
	Size int64 // of its data
}

func (b HostInfo) free() int64 { return max(0, min(b.Memory, b.Unrequested)) }

// Misfit tells why a host cannot run an application; "" = it can.
func (b HostInfo) Misfit(n Need) string {
	need := n.Size
	if b.Newest != nil {
		need -= b.Newest.Size
	}
	switch {
	case b.Absent != "" || b.Unfit != "":
		return b.Host + ": " + cmp.Or(b.Absent, b.Unfit)
	case !slices.Contains(n.Architectures, b.Architecture):
		return fmt.Sprintf("%s is %s, and there is an image only for %s", b.Host, b.Architecture, strings.Join(n.Architectures, " and "))
	case b.free() < n.Memory:
		return fmt.Sprintf("%s has %d MB free, %d are needed", b.Host, b.free()>>20, n.Memory>>20)
	case b.Room <= max(0, need):
		return fmt.Sprintf("the disk of %s has room for %d MB, %d are needed", b.Host, max(0, b.Room)>>20, max(0, need)>>20+1)
	}
	return ""
}

// Choose returns the host that is named, or else the best but for one. why is set if there is none.
//
// The best has the data already, or a copy of it. Then comes one that is not the master, so that one loss does not
// take both, and then the one with the most memory that no pod has requested.
func Choose(hosts []HostInfo, n Need, named, but string) (_ Place, why []string) {
	if named != "" && !slices.ContainsFunc(hosts, func(b HostInfo) bool { return b.Host == named }) {
		return Place{}, []string{fmt.Sprintf("%.70s is no member: `relevo members` lists them", named)}
	}
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(b HostInfo) bool {
		if b.Host == but || named != "" && b.Host != named {
			return true
		}
		misfit := b.Misfit(n)
		if misfit != "" {
			why = append(why, misfit)
		}
		return misfit != ""
	})
	if len(hosts) == 0 && why == nil {
		why = []string{"it needs another host than " + but}
	}
	if len(hosts) == 0 {
		return Place{}, why
	}
	rank := func(b HostInfo) int { return slices.Index([]bool{b.HasData, b.Newest != nil, !b.Master, true}, true) }
	return slices.MinFunc(hosts, func(a, b HostInfo) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(b.Unrequested, a.Unrequested), cmp.Compare(a.Host, b.Host))
	}).Place, nil
}

// ChooseSecond returns the host for the copies. One that lacks only memory is taken if there is no other, with why.
func ChooseSecond(hosts []HostInfo, n Need, named, but string) (Place, []string) {
	if second, why := Choose(hosts, n, named, but); why == nil {
		return second, nil
	}
	less := n
	less.Memory = 0
	second, why := Choose(hosts, less, named, but)
	if why == nil {
		_, why = Choose(hosts, n, second.Host, but)
	}
	return second, why
}
