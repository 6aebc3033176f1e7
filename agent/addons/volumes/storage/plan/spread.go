package plan

import (
	"cmp"
	"math/bits"
	"time"
)

// longCordon is how long a second host may be cordoned before it is replaced. A reboot or an update takes less.
const longCordon = time.Hour

// Assignment says which host gets the copies of a workload.
type Assignment struct {
	Host   string
	Unsent int64 // the bytes of the first copy, until that has arrived
}

// AssignmentTo returns the assignment of the record's copies to a host.
func (r *Record) AssignmentTo(host string) Assignment {
	if r.Copy != nil && r.Copy.Place.Host == host {
		return Assignment{Host: host}
	}
	return Assignment{Host: host, Unsent: r.Need().Size}
}

// Assign notes on the hosts that they get the copies of another workload.
func Assign(hosts []HostInfo, a Assignment) {
	for i := range hosts {
		if hosts[i].Host == a.Host {
			hosts[i].assigned++
			hosts[i].unsent += a.Unsent
		}
	}
}

// betterForCopies orders the hosts that fit the copies of a workload. The lowest is preferred.
func (n Need) betterForCopies(a, b HostInfo) int {
	return cmp.Or(
		cmp.Compare(a.rank(), b.rank()),
		falseFirst(a.isTight(n), b.isTight(n)),
		cmp.Compare(a.burden(), b.burden()),
		betterForPods(a, b),
	)
}

// isTight reports whether the host, after the copies that are on their way, lacks the room to start a workload beside its copy.
func (h HostInfo) isTight(n Need) bool { return h.Room-h.unsent < h.RoomToStart(n.Size) }

// RoomToStart returns the free bytes that a host needs to hold data of the given size twice: as a copy and as the live
// data. The size of the host's existing copy is deducted.
func (h HostInfo) RoomToStart(size int64) int64 {
	if h.Newest == nil {
		return 2 * size
	}
	return 2*size - min(size, h.Newest.Size)
}

// burden is the number of workloads that the host is the second host of, less one for each doubling of its room. The
// room counts so coarsely because a plan has to name the same host again when the operator confirms it. The master
// counts as having one more, since its disk also has the datastore.
func (h HostInfo) burden() int {
	burden := h.assigned - bits.Len64(uint64(max(0, h.Room-h.unsent)))
	if h.Master {
		burden++
	}
	return burden
}

// LeavesCordon reports whether the copies should leave the second host, which has been cordoned since a time; the
// zero time means that it is not. They stay during any operation, and where the operator has sent them.
func (r *Record) LeavesCordon(since, now time.Time) bool {
	settled := r.Work == nil && len(r.GatherRoute) == 0 && r.ReturnTo.Host == "" && r.WantsCopies()
	return settled && !r.CopyTargetPinned && !since.IsZero() && now.Sub(since) >= longCordon
}
