package cluster

import (
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
)

// DiskFailure describes a disk that a host needs, and that takes no writes any more.
type DiskFailure struct {
	Why string `json:"why"`
	// State is set if the disk has data_dir, so the host can store no vote and run no step. Otherwise it has only the
	// datastore.
	State bool `json:"state,omitempty"`
	// Pods is set if the disk also has the kubelet's directory.
	Pods  bool       `json:"pods,omitempty"`
	Since lease.Time `json:"-"`
}

// DiskFailure returns the failure of this host's disk, or nil. Package diskwatch writes it.
func (d *Directory) DiskFailure() *DiskFailure { return d.diskFailure.Load() }

// StateDiskFailed reports whether the disk with this host's data_dir has failed.
func (d *Directory) StateDiskFailed() bool {
	failure := d.DiskFailure()
	return failure != nil && failure.State
}

// SetDiskFailure notes and gossips what DiskFailure returns.
func (d *Directory) SetDiskFailure(failure *DiskFailure) {
	d.diskFailure.Store(failure)
	tag := ""
	if d.StateDiskFailed() {
		tag = "1"
	}
	d.SetTag(TagDiskFailed, tag)
}

// DiskFailed reports whether a member has gossiped that the disk with its data_dir has failed.
func DiskFailed(m gossip.Member) bool { return m.Tags[TagDiskFailed] != "" }
