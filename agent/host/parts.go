package host

import (
	"context"
	"crypto/x509"
	"net"
	"net/http"
	"net/netip"
	"time"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/lost"
	"relevo.dev/relevo/agent/replica/rehearse"
	"relevo.dev/relevo/agent/replica/revlog"
)

// ControlPlane controls the units that only the master runs.
type ControlPlane interface {
	takeover.ControlPlane
	Check(ctx context.Context) error // fails if systemd does not know one of the units
	// FindIntervention reports whether a person has stopped or restarted the units; see
	// [controlplane.Units.FindIntervention].
	FindIntervention(ctx context.Context, within time.Duration) (what controlplane.Intervention, failed bool)
}

// Data handles the datastore and the identity of the control plane on this host.
type Data interface {
	takeover.Data
	// OwnRevision returns the newest revision of the control plane's own datastore, or 0 if there is no such datastore.
	OwnRevision(ctx context.Context) (uint64, error)
	// MissingFile returns the path of that datastore if it does not exist. It returns "" if it exists, or if that is
	// unknown.
	MissingFile(ctx context.Context) string
	// FindDamage describes damage in that datastore; see [Dataset.FindDamage].
	FindDamage(ctx context.Context, beforeStart bool) (string, error)
	// FreeSpace returns the free space and the size, in bytes, of the file system with the datastore.
	FreeSpace(ctx context.Context) (free, total uint64, err error)
	// TryWrite writes a test file in the datastore's directory and syncs it, which may block for ever. An error means
	// that the disk refuses the write.
	TryWrite(ctx context.Context) error
	OwnPosition(ctx context.Context) (revlog.Position, error) // the datastore's newest and compacted revisions
	CheckSpace(ctx context.Context) error                     // fails if the replica does not fit at the datastore's path
	CheckRebuild(ctx context.Context) error                   // fails if kine lacks the space for its VACUUM
	CheckCertificates(now time.Time) error                    // fails if the replicated certificates are invalid at now
	WentDown() bool                                           // reports whether a crash of the host may have lost writes
	TakeoverFiles() []string                                  // lists the data files that a takeover reads
	Precheck(ctx context.Context) error                       // runs a takeover's slow checks early, and changes nothing
}

// API is the control plane's API, seen from this host.
type API interface {
	takeover.API
	Healthy(ctx context.Context) error     // asks /readyz once
	AnswersLists(ctx context.Context) bool // reports whether it answers lists and watches, which it does before it is ready
	Version(ctx context.Context) (string, error)
	Advertised(ctx context.Context) ([]netip.Addr, error)
	ServedCertificates(ctx context.Context) ([]*x509.Certificate, error) // the certificate chain that clients get; nil without TLS
}

// Address is the virtual IP.
type Address interface {
	takeover.Address
	IP() netip.Addr
	// Defend checks whether another device also answers for the address. If so, it corrects the neighbours' ARP tables,
	// and returns that device's hardware address.
	Defend(ctx context.Context) (net.HardwareAddr, error)
	CorrectNeighbours()                                  // tells those that ignore announcements, in the background, if this host has the address
	Run(ctx context.Context) error                       // keeps a packet socket ready until ctx ends, to probe and to announce
	SocketError() error                                  // why there is no packet socket; nil = there is one
	HardwareAddr() (net.HardwareAddr, error)             // the hardware address of this host's interface for the address
	AllHardwareAddrs() []string                          // hardware addresses of all interfaces at which this host may answer
	Owner(ctx context.Context) (net.HardwareAddr, error) // the hardware address of another host that answers for it; nil = none
	State() (vip.State, error)                           // whether this host has the address now
	Troubles() []vip.Trouble                             // the problems with the address on this host

	// These methods keep the address reachable while no host has the lease. See [vip.Address.Retain].
	Retain(lifetime time.Duration) error
	Listen(ctx context.Context, limit time.Duration, borrowed bool) (vip.Heard, error)
	HearsRouter(ctx context.Context) bool
	AnnounceBorrowed(ctx context.Context) error
	Yield(ctx context.Context, owner net.HardwareAddr) error
	Reinstate(ctx context.Context) bool
}

// TiebreakerLine asks the tiebreaker of a pair. See [vip.Line].
type TiebreakerLine interface {
	Aim(own, tiebreaker netip.Addr) (vip.Station, netip.Addr, error)
	Ask(mark vip.Mark, partner vip.Station)
	Drain(partner vip.Station) vip.Overheard
	Close() error
}

// Source serves the datastore and the identity to standbys.
type Source interface {
	http.Handler
	Run(ctx context.Context) error
	IdentityDigest() (string, error)
	Revision(ctx context.Context) (head, lasting int64, err error) // see [replica.Source.Revision]
	IsLasting(revision int64) bool
	SetAnswered(revision int64)
	Flush(ctx context.Context) error // see [replica.Source.Flush]
	Rewound() bool                   // see [replica.Source.Rewound]
	AcceptRewind()
	RecentDamage() *replica.Damage
	RepairErr() error // see [replica.Source.RepairErr]
}

// KeptDatabases reads the datastores that this host has set aside. See [lost.Places].
type KeptDatabases interface {
	FindOldDatastores(ctx context.Context, term uint64, master bool) (lost.Found, error)
	Count(ctx context.Context, f lost.Found, k lost.Kept) (objects int, err error)
	Pin(k lost.Kept, on bool) error
}

// Gate makes the kernel hold the API's responses until the standbys have confirmed them. See package gate.
type Gate interface {
	IsShut() bool
	// Shut installs the firewall rule, and returns the queue of the packets that it holds.
	Shut() (gate.Queue, error)
	// Open removes the rule. stopped means that the control plane has stopped, so its unsent responses must never leave.
	Open(stopped bool) error
}

// Clients handles the connections to the API at the virtual IP.
type Clients interface {
	Connected() ([]netip.AddrPort, error)
	// Prodder returns a sender of the packets that make an earlier master's clients reconnect. It may block for a
	// moment.
	Prodder(ctx context.Context) (vip.Prodder, error)
}

// Follower replicates the master's datastore and identity.
type Follower interface {
	// Run follows the master until ctx ends. An error means that the replica may have lost its newest writes.
	Run(ctx context.Context) error
	Position() replica.Position
	Confirms() <-chan struct{} // see [replica.Follower.Confirms]
}

// Copy checks the follower's replica against the master's datastore.
type Copy interface {
	// Compare lists up to limit differences. An error means that the two could not be compared.
	Compare(ctx context.Context, limit int) (revlog.Comparison, error)
	// Prove compares the checksums of the revisions in (after, upTo], and first waits until the replica has upTo. With
	// upTo = 0 it compares up to the newest revision that both have. It returns an error if the checksums differ or
	// could not be compared.
	Prove(ctx context.Context, after, upTo int64) (replica.Proof, error)
	// CopyAgain sets the replica aside, and starts to fetch a new one.
	CopyAgain(ctx context.Context, why string) error
}

// Saver reads the contents of a backup. With own it reads the datastore or identity that this host serves as the master,
// and otherwise the replica.
type Saver interface {
	Image(ctx context.Context, own bool, use func(revlog.Image) error) error
	Identity(own bool) (files.Export, error)
	Settings(ctx context.Context) (Settings, error)
}

// Settings holds what a host needs to run the control plane, apart from the identity and the programs themselves.
type Settings struct {
	Version  string            // the control plane's version
	Address  string            // this host's address, which the files may contain
	Programs []string          // paths of the programs that the units run
	Files    map[string][]byte // contents by path
	Links    map[string]string // targets of symbolic links by path; each target is one of the files
}

// leaseStore records the lease for the fence and the units. See [LeaseFile].
type leaseStore interface {
	Write(term uint64, deadline lease.Time, mayStart bool) error
	AllowWait(allowed bool) error // see [leasefile.AllowWait]
	MayWait() bool
	BarUnits(barred bool) error // see [leasefile.BarUnits]
	Remove() error
	Read() (lease.Lease, error) // the zero Lease if none is recorded
}

// LeaseWatch is a separate process that stops the control plane when the recorded lease ends, even if the agent has
// died.
type LeaseWatch interface {
	Start(ctx context.Context) error
	Stop(ctx context.Context) error
	// Asleep reports whether the process is running, and will read the lease file again before it stops anything.
	Asleep() bool
}

// KernelFence silences the API's ports and the virtual IP when the lease ends. See [gate.Fence].
type KernelFence interface {
	// Until tells the kernel when the lease ends.
	Until(deadline lease.Time, scope FenceScope) error
	// Covers returns nil if the rules apply to all that the running API sends.
	Covers(ctx context.Context) error
	// Intact reports whether the rules are still there.
	Intact() bool
	// Lift removes the fence. stopped means that the control plane has stopped, so its unsent responses must never
	// leave.
	Lift(stopped bool) error

	// These are for a standby that borrows the virtual IP. See [gate.AddressGuard].
	GuardAddress(period, holdResets time.Duration) error
	LiftAddressGuard() error
}

// NodeGrace keeps a control plane whose API was silenced from declaring the Nodes lost when it resumes. See package
// grace.
type NodeGrace interface {
	// Reserve keeps the other processes of this host from the API for period. A period of 0 ends the reservation.
	Reserve(period time.Duration) error
	// Renew restarts the grace period of each ready Node.
	Renew(ctx context.Context) error
}

// FenceScope holds the exceptions to what a [KernelFence] does.
type FenceScope struct {
	Muted         bool // the ports are silent at once
	SparesAddress bool // the virtual IP is retained, so it has a timeout of its own
}

// Hot keeps the API server of a standby running on the replica. See package hotstandby.
type Hot interface {
	Warm(ctx context.Context) error            // starts the API server on the replica, or checks the running one
	Hold(ctx context.Context, reuse bool)      // pauses it for a takeover, or, without reuse, ends it
	Cool(ctx context.Context) error            // ends it
	Release(ctx context.Context) error         // ends it, unless a takeover has begun
	StartedOnReplica() bool                    // whether it was started on the replica, even if a takeover has resumed it
	Hot() (hot bool, memory int64, why string) // whether it runs, its memory in bytes, and why the last Warm failed
}

// inspector inspects this host's control plane.
type inspector interface {
	Look(ctx context.Context) (controlplane.Facts, []controlplane.Obstacle)
	// Gone returns an obstacle for the first unit that is down and cannot be started; nil = all run or can start.
	Gone(ctx context.Context) *controlplane.Obstacle
	// CheckMasterFiles returns the obstacles to running with the replicated identity, whose files readFile reads.
	CheckMasterFiles(ctx context.Context, readFile func(path string) ([]byte, error)) []controlplane.Obstacle
}

// rehearser tries a promotion in a sandbox, without disturbing what runs on the host.
type rehearser interface {
	Rehearse(ctx context.Context, term uint64) rehearse.Report
	// Clean removes what an interrupted rehearsal left behind.
	Clean(ctx context.Context) error
}
