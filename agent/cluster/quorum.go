package cluster

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
)

// QuorumDir is the directory below the data directory with raft's log and vote. The vote is bound to the
// name of the host.
const QuorumDir = "raft"

// OpenQuorum opens raft, and connects Arbiter to it.
func (d *Directory) OpenQuorum() (err error) {
	if d.Quorum, err = quorum.Open(d.QuorumConfig()); err != nil {
		return err
	}
	*d.Arbiter = ArbiterClient{Node: d.Config.Node, Quorum: d.Quorum, Peers: d.Port, Seek: d.FindArbiter}
	return nil
}

// QuorumConfig returns this host's configuration of raft. A host that loses its files at each boot is cut off from the
// other servers, so that it cannot vote twice.
func (d *Directory) QuorumConfig() quorum.Config {
	stream := RaftStream{d.Port.RaftLayer()}
	cfg := quorum.Config{Node: d.Config.Node, Cluster: d.Identity.ClusterID(), TTL: d.Config.LeaseTTL, Log: d.Log}
	if d.VolatileState && !offIsolation { // only a test switches that off
		cfg.Stream = isolatedStream{stream}
		return cfg
	}
	cfg.Stream = stream
	cfg.Dir = filepath.Join(d.Config.DataDir, QuorumDir)
	cfg.Bootstrap = d.Founder && !d.Roster().hasOthers(d.Config.Node)
	cfg.Unproven = true // the store may be an old copy, so raft waits until another voter has vouched for it
	cfg.Voter = d.Config.Voter
	cfg.Now = d.Now
	cfg.Guard = func(ctx context.Context, c quorum.Command) (func(), error) {
		ctx, cancel := context.WithTimeout(ctx, 2*d.Patience()) // a bond that has not ended by then waits for the standby
		defer cancel()
		return d.Pair.guard(ctx, c)
	}
	return cfg
}

// WantsVote reports whether this host wants a vote: its configuration allows one, and its former vote is not
// suspended. The other voters must remove a suspended vote first; see [quorum.Suspend].
func (d *Directory) WantsVote() bool {
	return d.Config.Voter && (d.Quorum == nil || !d.Quorum.Suspended())
}

// DoubtVote has this host compare its vote with what a member knows. It does not wait.
func (d *Directory) DoubtVote(member string) {
	select {
	case d.VoteDoubted <- member:
	default:
	}
}

// RaftStream adapts the peer port's layer to raft's interface.
type RaftStream struct{ *peer.RaftLayer }

// Dial connects to a server, whose address for raft is its name.
func (s RaftStream) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return s.RaftLayer.Dial(string(to), timeout)
}

// isolatedStream cuts raft off from all other servers. A host that loses its votes at each boot uses it until it has
// been removed from raft's servers: if it voted twice, there could be a second arbiter. With no server in its own
// list, its raft does not stand for election either.
type isolatedStream struct{ RaftStream }

// Accept refuses every caller. It returns when the stream is closed.
func (s isolatedStream) Accept() (net.Conn, error) {
	for {
		conn, err := s.RaftStream.Accept()
		if err != nil {
			return nil, err
		}
		_ = conn.Close()
	}
}

// Dial refuses to connect.
func (isolatedStream) Dial(to raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	return nil, fmt.Errorf("connect to %s: this host forgets its votes, so it takes no part in raft", to)
}

// Patience returns [lease.Timings.Patience]: the unit of the waits that a short lease must not shorten.
func (d *Directory) Patience() time.Duration { return lease.Timings{TTL: d.Config.LeaseTTL}.Patience() }
