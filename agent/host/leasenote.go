package host

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/lease/leasefile"
)

// LeaseNoteFile keeps the lease in a file, where the fence and the units find it.
type LeaseNoteFile struct {
	Path, Node string
	TTL        time.Duration
	Units      []string
	vip        netip.Addr // invalid = none
}

// Write notes the lease.
func (n *LeaseNoteFile) Write(term uint64, deadline lease.Time, mayStart bool) error {
	return leasefile.Write(n.Path, leasefile.Lease{Node: n.Node, Term: term, Deadline: deadline, TTL: n.TTL, Units: n.Units, VIP: n.vip, Start: mayStart})
}

// Remove removes the note.
func (n *LeaseNoteFile) Remove() error { return leasefile.Remove(n.Path) }

// AllowWait notes whether the units may outlast the lease.
func (n *LeaseNoteFile) AllowWait(allowed bool) error { return leasefile.AllowWait(n.Path, allowed) }

// MayWait reports whether they may.
func (n *LeaseNoteFile) MayWait() bool { return leasefile.MayWait(n.Path) }

// Read returns the lease that is noted, the zero lease if none is.
func (n *LeaseNoteFile) Read() (lease.Lease, error) {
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

// leased reports whether this host holds the lease, by the same note that the fence and the units read.
func leased() bool {
	l, err := leasefile.Read(leasefile.DefaultPath)
	return err == nil && l.Held(leasefile.Boottime())
}
