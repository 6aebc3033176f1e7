package host

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/lease/leasefile"
)

// LeaseFile keeps the lease in a file, where the fence and the units find it.
type LeaseFile struct {
	Path, Node string
	TTL        time.Duration
	Units      []string
	vip        netip.Addr // invalid = none
}

// Write notes the lease.
func (n *LeaseFile) Write(term uint64, deadline lease.Time, mayStart bool) error {
	return leasefile.Write(n.Path, leasefile.Lease{Node: n.Node, Term: term, Deadline: deadline, TTL: n.TTL, Units: n.Units, VIP: n.vip, Start: mayStart})
}

// Remove removes the note.
func (n *LeaseFile) Remove() error { return leasefile.Remove(n.Path) }

// AllowWait notes whether the units may outlast the lease.
func (n *LeaseFile) AllowWait(allowed bool) error { return leasefile.AllowWait(n.Path, allowed) }

// MayWait reports whether they may.
func (n *LeaseFile) MayWait() bool { return leasefile.MayWait(n.Path) }

// BarUnits notes whether the units must stay down in spite of the lease.
func (n *LeaseFile) BarUnits(barred bool) error { return leasefile.BarUnits(n.Path, barred) }

// Read returns the lease that is noted, the zero lease if none is.
func (n *LeaseFile) Read() (lease.Lease, error) {
	l, err := leasefile.Read(n.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return lease.Lease{}, nil
	}
	if err != nil {
		return lease.Lease{}, err
	}
	if l.Node != n.Node {
		return lease.Lease{}, fmt.Errorf("the note of the lease names %s: this host was renamed while it was the master", l.Node)
	}
	return lease.Lease{Term: l.Term, Deadline: l.Deadline}, nil
}

// RunSpace describes the room in /run. The zero value means that there is enough.
type RunSpace struct {
	Unreserved error // why the lease could not be noted
	NoBytes    bool  // too few are free to start containers
	NoInodes   bool  // too few are free for the directories and sockets of units
}

const (
	leastRunBytes  = 1 << 20
	leastRunInodes = 256
)

// ReserveRun reserves the room for the lease, and tells what is left for other programs.
func (h *Host) ReserveRun() (space RunSpace) {
	note, isFile := h.LeaseFile.(*LeaseFile)
	if !isFile {
		return space
	}
	space.Unreserved = leasefile.Reserve(note.Path)
	var stat unix.Statfs_t
	if unix.Statfs(filepath.Dir(note.Path), &stat) == nil { // a total of 0 means that there is no limit
		space.NoBytes = stat.Blocks > 0 && stat.Bavail*uint64(stat.Bsize) < leastRunBytes
		space.NoInodes = stat.Files > 0 && stat.Ffree < leastRunInodes
	}
	return space
}

// leased reports whether this host holds the lease, by the same note that the fence and the units read.
func leased() bool {
	l, err := leasefile.Read(leasefile.DefaultPath)
	return err == nil && l.Held(leasefile.Boottime())
}
