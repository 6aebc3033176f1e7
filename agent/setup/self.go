package setup

import (
	"errors"
	"fmt"
	"io/fs"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/membership"
)

// Self tells whether this host is a member, according to its own files.
type Self struct {
	Member bool `json:"member"`
	// Removed means that it was one, and knows that it was removed or has left.
	Removed bool `json:"removed"`
	// These are empty on a host that has no keys.
	Node      string `json:"node"`
	Cluster   string `json:"cluster"`
	ClusterID string `json:"cluster_id"`
}

// Self reads this host's membership, and asks no agent. It returns an error if it cannot tell: damaged or unreadable
// keys must not pass for a new host, on which a script would create a cluster.
func (f Paths) Self() (Self, error) {
	p, err := f.resolve()
	if err != nil {
		return Self{}, err
	}
	id, err := peer.Load(p.PKI)
	if errors.Is(err, fs.ErrNotExist) {
		if files := peer.Present(p.PKI); len(files) > 0 {
			return Self{}, fmt.Errorf("there is %s, but no certificate of the cluster: restore %s from a backup, "+
				"or join with `sudo relevo join --leave-old TOKEN`", files[0], p.PKI)
		}
		return Self{}, nil
	}
	if err != nil {
		return Self{}, err
	}
	was, _ := peer.Earlier(p.PKI, p.Gossip)
	left, removal := membership.Left(p.Data, was)
	removed := left || removal != ""
	return Self{Member: !removed, Removed: removed, Node: id.Node(), Cluster: id.Cluster(), ClusterID: id.ClusterID()}, nil
}
