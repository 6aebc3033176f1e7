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
	// State is set if the disk has data_dir, so the host can store no vote and run no step. Otherwise it has only the
	// datastore.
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

// SetDiskFailure notes and gossips what DiskFailure returns.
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

// AskDiskFailure asks a member itself for the failure of its disk. Whoever has the gossip key can forge its tag.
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

// VotersDiskless reports whether the live voters lack a majority without those whose disk has failed. known names
// one such member that gossip may not show yet, or is empty.
func (d *Directory) VotersDiskless(known string) bool {
	voters := d.VoterNames()
	var sound, failed int
	for _, node := range voters {
		switch m, _ := d.Member(node); {
		case m.Status != gossip.Alive:
		case DiskFailed(m), node == known:
			failed++
		default:
			sound++
		}
	}
	return failed > 0 && 2*sound <= len(voters)
}
