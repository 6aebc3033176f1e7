package cluster

import (
	"context"
	"fmt"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
)

// DiskFailure describes a disk that a host needs, and that takes no writes any more.
type DiskFailure struct {
	Why string `json:"why"`
	// State is set if the failed disk holds data_dir, so the host can store no vote and run no step of a job.
	// Otherwise the failed disk is the one with the datastore.
	State bool `json:"state,omitempty"`
	// Pods is set if the disk also has the kubelet's directory.
	Pods  bool       `json:"pods,omitempty"`
	Since lease.Time `json:"-"`
}

func (f *DiskFailure) String() string { return "its disk has failed: " + f.Why }

// DiskFailure returns the failure of this host's disk, or nil. Package diskwatch writes it.
func (d *Directory) DiskFailure() *DiskFailure { return d.diskFailure.Load() }

// StateDiskFailed reports whether the disk with this host's data_dir has failed.
func (d *Directory) StateDiskFailed() bool {
	failure := d.DiskFailure()
	return failure != nil && failure.State
}

// SetDiskFailure records the failure of this host's disk, or nil for none. It informs raft and, by gossip, the members.
func (d *Directory) SetDiskFailure(failure *DiskFailure) {
	d.diskFailure.Store(failure)
	d.Quorum.SetDiskFailed(d.StateDiskFailed())
	tag := ""
	if d.StateDiskFailed() {
		tag = "1"
	}
	d.SetTag(TagDiskFailed, tag)
}

// DiskFailed reports whether a member has gossiped that the disk with its data_dir has failed.
func DiskFailed(m gossip.Member) bool { return m.Tags[TagDiskFailed] != "" }

// AskDiskFailure asks a member directly whether its disk has failed. The member's gossip tag is no proof: whoever has
// the gossip key can forge it.
func (d *Directory) AskDiskFailure(ctx context.Context, node string) (*DiskFailure, error) {
	if node == d.Config.Node {
		return d.DiskFailure(), nil
	}
	var summary struct {
		DiskFailure *DiskFailure `json:"disk_failure"`
	}
	if err := d.Ask(ctx, node, PathSummary, Empty{}, &summary); err != nil {
		return nil, fmt.Errorf("ask %s about its disk: %w", node, err)
	}
	return summary.DiskFailure, nil
}

// DiskFailuresBreakQuorum reports whether a live voter's disk has failed, and the live voters with a working disk are no
// majority. knownFailed names a member whose disk has failed although gossip may not show it yet, or is empty.
func (d *Directory) DiskFailuresBreakQuorum(knownFailed string) bool {
	voters := d.VoterNames()
	var working, failed int
	for _, node := range voters {
		member, _ := d.Member(node)
		if member.Status != gossip.Alive {
			continue
		}
		if DiskFailed(member) || node == knownFailed {
			failed++
		} else {
			working++
		}
	}
	return failed > 0 && 2*working <= len(voters)
}
