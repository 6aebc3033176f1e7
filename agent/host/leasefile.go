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

// LeaseFile stores the lease in a file, which the fence and the start conditions of the control plane's units read.
type LeaseFile struct {
	Path, Node string
	TTL        time.Duration
	Units      []string
	vip        netip.Addr // the virtual IP, which is recorded with the lease; the zero Addr = none
}

// Write records that this host holds the lease of term until deadline. mayStart allows the control plane's units to
// start.
func (f *LeaseFile) Write(term uint64, deadline lease.Time, mayStart bool) error {
	return leasefile.Write(f.Path, leasefile.Lease{
		Node:     f.Node,
		Term:     term,
		Deadline: deadline,
		TTL:      f.TTL,
		Units:    f.Units,
		VIP:      f.vip,
		Start:    mayStart,
	})
}

// Remove deletes the recorded lease.
func (f *LeaseFile) Remove() error { return leasefile.Remove(f.Path) }

// AllowWait records whether the control plane's units may keep running after the lease has ended, to wait for its
// renewal while the kernel fence silences the API.
func (f *LeaseFile) AllowWait(allowed bool) error { return leasefile.AllowWait(f.Path, allowed) }

// MayWait reports whether the control plane's units may keep running after the lease has ended, to wait for its renewal
// while the kernel fence silences the API.
func (f *LeaseFile) MayWait() bool { return leasefile.MayWait(f.Path) }

// BarUnits records whether the control plane's units must stay down although this host has the lease.
func (f *LeaseFile) BarUnits(barred bool) error { return leasefile.BarUnits(f.Path, barred) }

// Read returns the recorded lease, or the zero Lease if there is none. It fails if the file names another host.
func (f *LeaseFile) Read() (lease.Lease, error) {
	stored, err := leasefile.Read(f.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return lease.Lease{}, nil
	}
	if err != nil {
		return lease.Lease{}, err
	}
	if stored.Node != f.Node {
		return lease.Lease{}, fmt.Errorf("the note of the lease names %s: this host was renamed while it was the master", stored.Node)
	}
	return lease.Lease{Term: stored.Term, Deadline: stored.Deadline}, nil
}

// RunSpace describes a shortage of space in /run. The zero value means that there is enough.
type RunSpace struct {
	ReserveErr error // why no space could be reserved for the lease file
	NoBytes    bool  // too few bytes are free to start containers
	NoInodes   bool  // too few inodes are free for the directories and sockets of units
}

const (
	minFreeRunBytes  = 1 << 20
	minFreeRunInodes = 256
)

// ReserveRun reserves space in /run for the lease file, and reports whether enough is left for other programs. It does
// nothing if the lease is not kept in a file, as in tests.
func (h *Host) ReserveRun() (space RunSpace) {
	file, isFile := h.LeaseFile.(*LeaseFile)
	if !isFile {
		return space
	}
	space.ReserveErr = leasefile.Reserve(file.Path)
	var stat unix.Statfs_t
	if unix.Statfs(filepath.Dir(file.Path), &stat) == nil { // a total of 0 means that there is no limit
		space.NoBytes = stat.Blocks > 0 && stat.Bavail*uint64(stat.Bsize) < minFreeRunBytes
		space.NoInodes = stat.Files > 0 && stat.Ffree < minFreeRunInodes
	}
	return space
}

// holdsLease reports whether this host holds the lease now, according to the file that the fence and the units read.
func holdsLease() bool {
	stored, err := leasefile.Read(leasefile.DefaultPath)
	return err == nil && stored.Held(leasefile.Boottime())
}
