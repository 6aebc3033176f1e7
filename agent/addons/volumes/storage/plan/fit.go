package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

// HostInfo is a member that could run an application.
type HostInfo struct {
	Place
	steps.Facts
	Unavailable       string // why nothing is known of it, or why it takes no pod
	Pinned            string // why the scheduler would not put the pods there
	Lacks             string // see [Prospect]
	Full              bool   // its kubelet evicts pods
	Architecture      string
	UnrequestedMemory int64 // the memory that pods may still request
	Master            bool

	assigned int   // how many other workloads have it as their second host; see [Assign]
	unsent   int64 // the bytes of their copies that have yet to arrive
}

// Need is what an application needs of a host.
type Need struct {
	api.AppInfo
	Size int64 // of its data
}

// freeMemory returns the bytes that a new pod can both request from Kubernetes and get from the host.
func (h HostInfo) freeMemory() int64 { return max(0, min(h.Memory, h.UnrequestedMemory)) }

// WhyUnfit explains why the host cannot run a workload with these needs, or returns "" if it can.
func (h HostInfo) WhyUnfit(n Need) string {
	missingBytes := n.Size
	if h.Newest != nil { // The host has a copy, so it needs room only for the growth since.
		missingBytes -= h.Newest.Size
	}
	switch {
	case h.Unavailable != "" || h.DiskProblem != "" || h.Pinned != "":
		return h.Host + ": " + cmp.Or(h.Unavailable, h.DiskProblem, h.Pinned)
	case !slices.Contains(n.Architectures, h.Architecture):
		return fmt.Sprintf("%s is %s, and there is an image only for %s", h.Host, h.Architecture, strings.Join(n.Architectures, " and "))
	case h.freeMemory() < n.Memory:
		return fmt.Sprintf("%s has %d MB free, %d are needed", h.Host, h.freeMemory()>>20, n.Memory>>20)
	case h.Room <= max(0, missingBytes):
		return fmt.Sprintf("the disk of %s has room for %d MB, %d are needed",
			h.Host, max(0, h.Room)>>20, max(0, missingBytes)>>20+1)
	}
	return ""
}

// ChooseHost picks a host that meets need. If named is set, only that host is considered. The host except is never
// chosen. If no host fits, it returns the zero Place and the reasons. It prefers a host that has the data, then a host
// with a copy, then any host but the master, so that a single failure does not hit both the workload and the control
// plane. Ties go to the host with the most unrequested memory.
func ChooseHost(hosts []HostInfo, need Need, named, except string) (_ Place, why []string) {
	return choose(hosts, need, named, except, betterForPods)
}

// choose returns the first of the fitting hosts in an order.
func choose(hosts []HostInfo, need Need, named, except string, order func(a, b HostInfo) int) (_ Place, why []string) {
	if named != "" && !slices.ContainsFunc(hosts, func(host HostInfo) bool { return host.Host == named }) {
		return Place{}, []string{fmt.Sprintf("%.70s is not a member: `relevo members` lists them", named)}
	}
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(host HostInfo) bool {
		if host.Host == except || (named != "" && host.Host != named) {
			return true
		}
		misfit := host.WhyUnfit(need)
		if misfit != "" {
			why = append(why, misfit)
		}
		return misfit != ""
	})
	if len(hosts) == 0 && why == nil { // No host was unfit, so the excepted one was the only candidate.
		why = []string{"it needs a host other than " + except}
	}
	if len(hosts) == 0 {
		return Place{}, why
	}
	return slices.MinFunc(hosts, order).Place, nil
}

// betterForPods is the order of [ChooseHost].
func betterForPods(a, b HostInfo) int {
	return cmp.Or(
		cmp.Compare(a.rank(), b.rank()),
		falseFirst(a.Master && a.rank() == rankEmpty, b.Master && b.rank() == rankEmpty),
		cmp.Compare(b.UnrequestedMemory, a.UnrequestedMemory),
		cmp.Compare(a.Host, b.Host),
	)
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// ChooseEquippedHost returns a host other than the primary that has all that the pods need, or the zero Place.
func (r *Record) ChooseEquippedHost(hosts []HostInfo) Place {
	equipped := slices.DeleteFunc(slices.Clone(hosts), func(host HostInfo) bool { return host.Lacks != "" })
	place, _ := ChooseHost(equipped, r.Need(), "", r.Primary.Host)
	return place
}

// rankEmpty is the rank of a host that has nothing of a workload.
const rankEmpty = 2

// rank orders the hosts that fit a workload. The lowest is preferred.
func (h HostInfo) rank() int {
	switch {
	case h.Lacks != "": // It may still be named: the owner can plug a device in afterwards.
		return 3
	case h.HasData:
		return 0
	case h.Newest != nil: // It has a copy.
		return 1
	}
	return rankEmpty
}

// ChooseCopyTarget is [ChooseHost] for the copies, which it spreads by number and room. If no host could run the pods,
// it accepts one that can only store the data, and then returns both that host and the reason.
func ChooseCopyTarget(hosts []HostInfo, need Need, named, except string) (Place, []string) {
	target, why := choose(hosts, need, named, except, need.betterForCopies)
	if why != nil {
		unpinned := slices.Clone(hosts)
		for i := range unpinned {
			unpinned[i].Pinned = ""
		}
		withoutMemory := need
		withoutMemory.Memory = 0
		target, why = choose(unpinned, withoutMemory, named, except, need.betterForCopies)
	}
	if why != nil {
		return target, why
	}
	chosen := HostNamed(hosts, target.Host)
	if obstacle := cmp.Or(chosen.Pinned, chosen.WhyUnfit(need), chosen.Lacks); obstacle != "" {
		return target, []string{obstacle}
	}
	return target, nil
}

// HostNamed returns the host with a name, or the zero value.
func HostNamed(hosts []HostInfo, name string) HostInfo {
	for _, host := range hosts {
		if host.Host == name {
			return host
		}
	}
	return HostInfo{}
}
