package cluster

import (
	"slices"
	"sync"

	"relevo.dev/relevo/agent/lease"
)

// unreachable holds the hosts that can call, and cannot be called. Package membership/reach writes it.
type unreachable struct {
	mu    sync.Mutex
	until map[string]lease.Time // by host, when its entry expires
}

// SetUnreachable records until when a host, which may be this one, counts as unreachable. 0 marks it as reachable.
func (d *Directory) SetUnreachable(node string, until lease.Time) {
	if node == d.Config.Node {
		d.Quorum.SetUnreachable(until != 0)
	}
	d.unreachable.mu.Lock()
	defer d.unreachable.mu.Unlock()
	switch {
	case until == 0:
		delete(d.unreachable.until, node)
	case d.unreachable.until == nil:
		d.unreachable.until = map[string]lease.Time{node: until}
	default:
		d.unreachable.until[node] = until
	}
}

// Unreachable lists the hosts that have found that the others cannot connect to them, sorted by name.
func (d *Directory) Unreachable() (nodes []string) {
	d.unreachable.mu.Lock()
	defer d.unreachable.mu.Unlock()
	for node, until := range d.unreachable.until {
		if d.Clock() < until {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// IsUnreachable reports whether a host has found that the others cannot connect to it.
func (d *Directory) IsUnreachable(node string) bool { return slices.Contains(d.Unreachable(), node) }

// RaftLeftBehind reports whether this host's raft may be out of date while the other voters go on, because it cannot
// store what it receives or cannot be called.
func (d *Directory) RaftLeftBehind() bool {
	return d.StateDiskFailed() || (d.Quorum.Unfit() && d.Quorum.Leader() == "")
}
