package host

import (
	"context"
	"net"
	"time"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/rehearse"
	"relevo.dev/relevo/agent/replica/revlog"
)

// Data handles the datastore and the identity of the control plane on this host.
type Data interface {
	takeover.Data
	// OwnRevision returns the highest revision of the datastore at the control plane's own path; 0 if
	// there is none.
	OwnRevision(ctx context.Context) (uint64, error)
	// FreeSpace returns the free space and the size, in bytes, of the file system with the datastore.
	FreeSpace(ctx context.Context) (free, total uint64, err error)
	// TryWrite writes a block beside the datastore and waits until it is on the disk, which may take
	// for ever. An error means that the disk refuses the write.
	TryWrite(ctx context.Context) error
}

// API is the control plane's API, seen from this host.
type API interface {
	takeover.API
	Healthy(ctx context.Context) error // asks /readyz once
}

// Address is the virtual IP.
type Address interface {
	takeover.Address
	// Defend corrects the neighbours as long as another host answers for the address as well, and
	// returns the hardware address of that host.
	Defend(ctx context.Context) (net.HardwareAddr, error)
}

// Announcer is an Address that needs a packet socket from outside of the agent to probe and to announce.
type Announcer interface {
	Run(ctx context.Context) error // keeps the socket ready until ctx ends
	SocketError() error            // tells why there is no socket; nil = there is one
}

// Follower copies the master's datastore and identity.
type Follower interface {
	// Run follows the master until ctx ends. After an error the copy lacks what it had a moment before.
	Run(ctx context.Context) error
	Position() replica.Position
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

// leaseNote keeps the lease where the fence and the units find it.
type leaseNote interface {
	Write(term uint64, deadline lease.Time, mayStart bool) error
	Remove() error
	Read() (lease.Lease, error) // the zero lease if there is no note
}

// KillTimer kills the control plane after a time, whatever becomes of the agent.
type KillTimer interface {
	Arm(ctx context.Context, in time.Duration) error
	Disarm(ctx context.Context) error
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
	Look(ctx context.Context) (controlplane.Facts, []controlplane.Finding)
}

// rehearser tries a promotion beside whatever runs on the host.
type rehearser interface {
	Rehearse(ctx context.Context, term uint64) rehearse.Report
	// Clean removes what an interrupted rehearsal left behind.
	Clean(ctx context.Context) error
}

// UnitChecker is a ControlPlane that can check whether systemd knows its units.
type UnitChecker interface {
	Check(ctx context.Context) error
}

// UnitWatcher is a ControlPlane that can tell whether a person has stopped or restarted it; see
// [controlplane.Units.ByHand].
type UnitWatcher interface {
	ByHand(ctx context.Context, within time.Duration) (what string, failed bool)
}

// SpaceChecker is a Data that can check whether the copy has room at the datastore's path.
type SpaceChecker interface {
	CheckSpace(ctx context.Context) error
}

// CertChecker is a Data that can check whether the certificates in the copy are valid at now.
type CertChecker interface {
	Certificates(now time.Time) error
}

// Preparer is a Data that can get ready for a takeover without a right to act.
type Preparer interface {
	TakeoverFiles() []string // that it reads
	Precheck(ctx context.Context) error
}

// Digester is a Source that can tell the digest of the identity that it serves.
type Digester interface {
	IdentityDigest() (whole, configured string, err error)
}

// AddressOwner is an Address that can tell which interfaces are concerned.
type AddressOwner interface {
	Hardware() (net.HardwareAddr, error)                 // of this host's interface
	Cards() []string                                     // hardware addresses of all interfaces at which this host may answer
	Owner(ctx context.Context) (net.HardwareAddr, error) // of the host that answers for the address; nil = none
}

// AddressLooker is an Address that can tell whether this host has it at this moment.
type AddressLooker interface {
	State() (vip.State, error)
}

// AddressChecker is an Address that can tell what is wrong with it on this host.
type AddressChecker interface {
	Troubles() []vip.Trouble
}

// A part that lacks one of these abilities is asked for less, without a word. The real parts have them
// all.
var (
	_ UnitChecker  = (*controlplane.Units)(nil)
	_ UnitWatcher  = (*controlplane.Units)(nil)
	_ SpaceChecker = (*Dataset)(nil)
	_ CertChecker  = (*Dataset)(nil)
	_ Preparer     = (*Dataset)(nil)
	_ Digester     = (*replica.Source)(nil)
	_ AddressOwner = (*vip.Address)(nil)
	_ Announcer    = (*vip.Address)(nil)

	_ AddressLooker  = (*vip.Address)(nil)
	_ AddressChecker = (*vip.Address)(nil)
)
