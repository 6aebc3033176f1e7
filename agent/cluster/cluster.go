// Package cluster holds what this host knows of its cluster: who the members are and where they
// are reached, what the voters agreed on, and which host is the arbiter. All components above share one
// [Directory].
//
// It opens the quorum, reads what gossip, raft and mDNS bring in, and asks other members. It also keeps the
// facts that several components need. Each has one writer, which its comment names; the directory calls no
// component.
package cluster

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/lease/leasefile"
)

// Directory answers questions about the cluster, and holds the connections to it.
type Directory struct {
	Config  *config.Config // as it was at the start
	Live    liveConfig     // with the keys that a reload may change, see config.Reload
	Version string         // of relevo
	Log     *slog.Logger
	Clock   leasefile.Clock
	Started time.Time
	// Dial opens connections to other hosts.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Simulated is set in the demo and in tests: the hardware and Kubernetes are simulated, not this host's.
	Simulated bool

	Identity *peer.Identity // this host's certificate, and the CAs that it trusts
	Machine  uint64         // identifies the hardware, so it differs on a clone of the SD card
	Founder  bool           // at the agent's start, this host was marked to found the cluster
	// IgnoresCandidate means that the configuration makes this host a candidate, and its certificate does not allow that.
	IgnoresCandidate bool
	VolatileState    bool                       // the agent's files are lost at each boot, so this host stays out of raft
	InMemory         *api.Finding               // explains the roles dropped since their files are in RAM; nil = none
	Addr             atomic.Pointer[netip.Addr] // this host's current address for the other members

	Pool          *gossip.Pool   // gossip
	Port          *peer.Port     // calls between members
	Quorum        *quorum.Quorum // raft
	Announcements Announcements  // mDNS
	Arbiter       *ArbiterClient
	API           *server.Server // for people and programs

	Term        atomic.Uint64 // the newest term that this host has heard of; mastership writes it
	StatusTimes statusTimes   // since when each member has its gossip status; membership writes it
	// TermAtStart is the newest term that the previous agent on this host saved. It does not change.
	TermAtStart lease.Fact

	// DroppedByRaft is true on a host that lost its vote while it was off: its own log still lists it
	// as a server, and raft sends it no correction. Membership finds that out by asking others.
	DroppedByRaft atomic.Bool

	// Awaited names the members whose answer this host, the only voter, needs before it becomes the master
	// after a boot; nil = none. Package membership writes it.
	Awaited atomic.Pointer[[]string]

	// BootChecked is set when this host has asked the members after its start, and may ask for a lease.
	// Membership sets it.
	BootChecked atomic.Bool
	// Recovering is set while this host is about to become the only voter, in `relevo recover`. Ops writes it.
	Recovering atomic.Bool
	// Stopping is set once the agent has been told to end.
	Stopping atomic.Bool
	// APIPortBlocked is set while a firewall keeps the other hosts from this candidate's API port. Package reach writes it.
	APIPortBlocked atomic.Bool
	// UnknownCaller wakes package trust when a call comes from a host that is not in the roster.
	UnknownCaller chan struct{}

	// Pair is this host's part in a bond of two hosts.
	Pair Pair
	// VoteDoubted gives package membership a member that no longer takes this host for a voter; see DoubtVote.
	VoteDoubted chan string

	phase       phase
	tags        tags
	absences    absences
	unreachable unreachable
	diskFailure atomic.Pointer[DiskFailure]
	roster      atomic.Pointer[Roster] // in force; nil = none yet
	memberAddrs atomic.Pointer[map[string]bool]
	lastWarning atomic.Pointer[string] // the newest text of WarnOnce

	changeMu sync.Mutex
	change   chan struct{} // closed at the next change of the agreed state; nil = nobody waits
}

// New makes a Directory that knows its configuration only. The agent sets the exported fields while
// it opens the connections.
func New(cfg *config.Config, version string, clock leasefile.Clock, log *slog.Logger) *Directory {
	d := &Directory{
		Config:        cfg,
		Version:       version,
		Clock:         clock,
		Log:           log,
		Started:       time.Now(),
		Arbiter:       &ArbiterClient{},
		Dial:          (&net.Dialer{}).DialContext,
		UnknownCaller: make(chan struct{}, 1),
		Pair:          Pair{CallDue: make(chan struct{}, 1)},
		VoteDoubted:   make(chan string, 1),
	}
	d.Live.Store(cfg)
	return d
}

// KubernetesNode returns the name of this host's Node in Kubernetes.
func (d *Directory) KubernetesNode() string {
	return cmp.Or(d.Live.Load().Kubernetes.Node, d.Config.Node)
}

// WarnOnce logs a failure, and stays silent as long as the same one repeats.
func (d *Directory) WarnOnce(message string, err error) {
	text := message + err.Error()
	if previous := d.lastWarning.Swap(&text); previous == nil || *previous != text {
		d.Log.Warn(message, "err", err)
	}
}
