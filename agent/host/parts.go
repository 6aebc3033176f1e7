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

// ControlPlane is the units that only the master runs.
type ControlPlane interface {
	takeover.ControlPlane
	Check(ctx context.Context) error // whether systemd knows them
	// ByHand tells whether a person has stopped or restarted them; see [controlplane.Units.ByHand].
	ByHand(ctx context.Context, within time.Duration) (what controlplane.Intervention, failed bool)
}

// Data handles the datastore and the identity of the control plane on this host.
type Data interface {
	takeover.Data
	// OwnRevision returns the highest revision of the datastore at the control plane's own path; 0 if
	// there is none.
	OwnRevision(ctx context.Context) (uint64, error)
	// Missing returns the path of that datastore if it does not exist; "" = it does, or that is not known.
	Missing(ctx context.Context) string
	// FindDamage describes damage in that datastore; see [Dataset.FindDamage].
	FindDamage(ctx context.Context, beforeStart bool) (string, error)
	// FreeSpace returns the free space and the size, in bytes, of the file system with the datastore.
	FreeSpace(ctx context.Context) (free, total uint64, err error)
	// TryWrite writes a block beside the datastore and waits until it is on the disk, which may take
	// for ever. An error means that the disk refuses the write.
	TryWrite(ctx context.Context) error
	OwnPosition(ctx context.Context) (revlog.Position, error) // tells how far the datastore is compacted
	CheckSpace(ctx context.Context) error                     // whether the copy has room at the datastore's path
	CheckRebuild(ctx context.Context) error                   // whether kine has the room that it needs when it starts
	Certificates(now time.Time) error                         // whether those in the copy are valid at now
	WentDown() bool                                           // whether the host went down under the datastore, and may have lost writes
	TakeoverFiles() []string                                  // that a takeover reads
	Precheck(ctx context.Context) error                       // gets ready for a takeover, without a right to act
}

// API is the control plane's API, seen from this host.
type API interface {
	takeover.API
	Healthy(ctx context.Context) error // asks /readyz once
	Lists(ctx context.Context) bool    // whether it answers lists and watches, which it does before it is ready
	Version(ctx context.Context) (string, error)
	Advertised(ctx context.Context) ([]netip.Addr, error)
	Served(ctx context.Context) ([]*x509.Certificate, error) // the chain that clients get; nil without TLS
}

// Address is the virtual IP.
type Address interface {
	takeover.Address
	IP() netip.Addr
	// Defend corrects the neighbours as long as another host answers for the address as well, and
	// returns the hardware address of that host.
	Defend(ctx context.Context) (net.HardwareAddr, error)
	Run(ctx context.Context) error                       // keeps a packet socket ready until ctx ends, to probe and to announce
	SocketError() error                                  // tells why there is no socket; nil = there is one
	Hardware() (net.HardwareAddr, error)                 // of this host's interface
	Cards() []string                                     // hardware addresses of all interfaces at which this host may answer
	Owner(ctx context.Context) (net.HardwareAddr, error) // of the host that answers for the address; nil = none
	State() (vip.State, error)                           // whether this host has it at this moment
	Troubles() []vip.Trouble                             // what is wrong with it on this host

	// These serve it without the lease. See [vip.Address.Retain].
	Retain(lifetime time.Duration) error
	Listen(ctx context.Context, limit time.Duration, borrowed bool) (vip.Heard, error)
	HearsRouter(ctx context.Context) bool
	AnnounceBorrowed(ctx context.Context) error
	Yield(ctx context.Context, owner net.HardwareAddr) error
	Reinstate(ctx context.Context) bool
}

// Source serves the datastore and the identity to standbys.
type Source interface {
	http.Handler
	Run(ctx context.Context) error
	IdentityDigest() (string, error)
	Revision(ctx context.Context) (head, lasting int64, err error) // see [replica.Source.Revision]
	Flush() error                                                  // see [replica.Source.Flush]
	Rewound() bool                                                 // see [replica.Source.Rewound]
	AcceptRewind()
	MetDamage() *replica.Damage
	RepairErr() error // see [replica.Source.RepairErr]
}

// KeptDatabases reads the databases that this host has set aside. See [lost.Places].
type KeptDatabases interface {
	FindIn(ctx context.Context, term uint64, master bool) (lost.Found, error)
	Count(ctx context.Context, f lost.Found, k lost.Kept) (objects int, err error)
	Pin(k lost.Kept, on bool) error
}

// Gate has the kernel hold what leaves the API's port. See package gate.
type Gate interface {
	IsShut() bool
	// Shut puts the rule in force, and returns the queue of what it holds.
	Shut() (gate.Queue, error)
	// Open removes the rule. After the control plane has stopped, what it has not sent yet never leaves.
	Open(stopped bool) error
}

// Clients handles the connections to the API at the virtual IP.
type Clients interface {
	Connected() ([]netip.AddrPort, error)
	// Prodder returns what makes clients of an earlier master connect again. That may take a moment.
	Prodder(ctx context.Context) (vip.Prodder, error)
}

// Follower copies the master's datastore and identity.
type Follower interface {
	// Run follows the master until ctx ends. After an error the copy lacks what it had a moment before.
	Run(ctx context.Context) error
	Position() replica.Position
	Confirms() <-chan struct{} // see [replica.Follower.Confirms]
}

// Copy checks the follower's copy against the master's datastore.
type Copy interface {
	// Compare lists up to limit differences. An error means that the two could not be compared.
	Compare(ctx context.Context, limit int) (revlog.Comparison, error)
	// Prove compares the checksums of the revisions above after, up to upTo, for which it waits; with
	// upTo = 0 up to the newest that both have. It returns an error if they differ or could not be
	// compared.
	Prove(ctx context.Context, after, upTo int64) (replica.Proof, error)
	// Anew sets the copy aside and starts a new one.
	Anew(ctx context.Context, why string) error
}

// Saver reads what goes into a backup. own means that of this host as the master, and not its copy.
type Saver interface {
	Image(ctx context.Context, own bool, use func(revlog.Image) error) error
	Identity(own bool) (files.Export, error)
	Settings(ctx context.Context) (Settings, error)
}

// Settings holds what a host needs beside the identity to run the control plane, apart from the programs.
type Settings struct {
	Version  string            // of the control plane
	Address  string            // by which the files may name this host
	Programs []string          // that the units run
	Files    map[string][]byte // by path
	Links    map[string]string // to some of these
}

// leaseStore keeps the lease where the fence and the units find it.
type leaseStore interface {
	Write(term uint64, deadline lease.Time, mayStart bool) error
	AllowWait(allowed bool) error // see [leasefile.AllowWait]
	MayWait() bool
	BarUnits(barred bool) error // see [leasefile.BarUnits]
	Remove() error
	Read() (lease.Lease, error) // the zero lease if there is no note
}

// LeaseWatch is a process that stops the control plane when the noted lease ends, whatever becomes of the agent.
type LeaseWatch interface {
	Start(ctx context.Context) error
	Stop(ctx context.Context) error
	// Asleep reports whether it runs, and will read the note again before it stops anything.
	Asleep() bool
}

// KernelFence silences the API's ports and the virtual IP when the lease ends. See [gate.Fence].
type KernelFence interface {
	// Until sets that end.
	Until(deadline lease.Time, scope FenceScope) error
	// Covers returns nil if the rules apply to all that the running API sends.
	Covers(ctx context.Context) error
	// Intact reports whether the rules are still there.
	Intact() bool
	// Lift removes the fence. After the control plane has stopped, what it has not sent yet never leaves.
	Lift(stopped bool) error

	// These are for a standby that borrows the virtual IP. See [gate.AddressGuard].
	GuardAddress(period, holdResets time.Duration) error
	LiftAddressGuard() error
}

// NodeGrace lets a control plane resume after a silence; see package grace.
type NodeGrace interface {
	// Reserve keeps the other processes of this host from the API for a period; 0 ends that.
	Reserve(period time.Duration) error
	// Renew begins the grace period of each ready Node anew.
	Renew(ctx context.Context) error
}

// FenceScope holds the exceptions to what a [KernelFence] does.
type FenceScope struct {
	Muted         bool // the ports are silent at once
	SparesAddress bool // the virtual IP is retained, so it has a timeout of its own
}

// Hot keeps the API server of a standby running on the copy. See package hotstandby.
type Hot interface {
	Warm(ctx context.Context) error
	Hold(ctx context.Context, use bool)
	Cool(ctx context.Context) error
	Hot() (hot bool, memory int64, why string)
}

// inspector inspects this host's control plane.
type inspector interface {
	Look(ctx context.Context) (controlplane.Facts, []controlplane.Obstacle)
	// Gone returns why a unit neither runs nor can be started; nil = there is no such unit.
	Gone(ctx context.Context) *controlplane.Obstacle
	// Copied finds out whether this host could work with the copied identity.
	Copied(ctx context.Context, kept func(path string) ([]byte, error)) []controlplane.Obstacle
}

// rehearser tries a promotion beside whatever runs on the host.
type rehearser interface {
	Rehearse(ctx context.Context, term uint64) rehearse.Report
	// Clean removes what an interrupted rehearsal left behind.
	Clean(ctx context.Context) error
}
