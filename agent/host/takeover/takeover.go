// Package takeover turns a standby into the master and a master into a standby.
//
// It knows the order of the steps, how long each may take, and, from its journal, how far an
// earlier takeover came. It decides nothing: the caller says when to promote and for which term.
// It writes no file but the journal. Everything else on the host it reaches through the
// interfaces in [Config]: the control plane's units, the datastore and its replica, the virtual IP
// and the Kubernetes API. What became of each step goes back to the caller as [StepRecord]s.
//
// Promotion of a standby:
//
//	vip      probe, claim and announce the virtual IP, in parallel with the steps up to units
//	verify   check the replica, the identity, and that its certificates are valid by this clock
//	aside    keep what lies at the datastore's path; it is never overwritten       (durable)
//	install  move replica and identity into place                                  (durable)
//	bump     jump the revisions ahead and mark everything before as compacted      (durable)
//	units    start the control plane in order; if this host lost power under it in the same
//	         term, the revisions jump before that
//	readyz   wait until the API says that it is ready
//	canary   write an object, read it back, and see it in a watch; the API must serve the data
//	         that was installed
//
// From the step "units" onwards a control plane may run, and a failed promotion would stop it. So these steps
// are retried unless another host could take over or the API serves other data; see [Takeover.runStepWithRetries].
//
// Durable steps are recorded in the journal. After a crash or a power cut the promotion continues
// after the last of them. [Takeover.Settle] describes what follows once the master serves.
//
// A host whose own datastore is the newest installs no replica. The first master, and an agent that
// restarts within its term, begin with units; a host that gets the mastership back begins with
// bump. So does a host whose promotion was cut off after install: the replica has become its own
// datastore, and there is no other.
package takeover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"
)

// ControlPlane controls the units that run on the master.
type ControlPlane interface {
	Start(ctx context.Context) error // in order; leaves running units alone
	Stop(ctx context.Context) error
	Kill(ctx context.Context) error
	AnyActive(ctx context.Context) (bool, error)
	EnterStandby(ctx context.Context) error // starts the units that run on a standby
	LeaveStandby(ctx context.Context) error // stops those units
}

// Data works on the datastore and on the standby's replica of it. Every method may be called again
// after a crash.
type Data interface {
	Verify(ctx context.Context) error                // checks that a takeover could use the replica
	SetAside(ctx context.Context, term uint64) error // moves this host's own datastore out of the way, and keeps it
	// Install moves the replica and the identity into place. It returns a description of the files of this
	// host that it moved away, "" if none.
	Install(ctx context.Context, term uint64) (string, error)
	// Bump jumps the revisions ahead for term. from is the term of the datastore's content, 0
	// if unknown.
	Bump(ctx context.Context, term, from uint64) error
	// BeforeStart is called before the control plane starts on the datastore, or, with running, when it
	// was found running. If the host lost power under the control plane, BeforeStart jumps the
	// revisions within the term.
	BeforeStart(ctx context.Context, term uint64, running bool) error
	// AfterStop is called when the control plane has stopped.
	AfterStop(ctx context.Context) error
	// CopyTerm returns the term of the master that the replica was made from, 0 if there is no
	// complete replica.
	CopyTerm(ctx context.Context) (uint64, error)
	// DescribeOwn describes the datastore at the control plane's own path.
	DescribeOwn(ctx context.Context) (OwnData, error)
}

// OwnData describes the datastore at the control plane's own path, by the records inside it.
type OwnData struct {
	Exists      bool
	InstalledBy uint64 // term whose promotion installed it; 0 = none did
	ContentTerm uint64 // term of its content: that of the replicated master, until the revisions jump
}

// Address is the virtual IP.
type Address interface {
	Claim(ctx context.Context, term uint64) error
	Announce(ctx context.Context) error // once more, after Claim
	Release(ctx context.Context) error
}

// Errors of an [API].
var (
	// ErrUnchecked means that relevo could not find out whether the API works. The promotion goes on; see [Unproven].
	ErrUnchecked = errors.New("not checked")
	// ErrForeign means that the API does not serve the datastore that was installed.
	ErrForeign = errors.New("the API serves an empty or foreign datastore")
	// ErrContinue means that a step ran out of time but made progress, and is to be called again.
	ErrContinue = errors.New("the step has more to do")
)

// API proves that the control plane works.
type API interface {
	WaitReady(ctx context.Context) error
	Canary(ctx context.Context, term uint64) error
}

// Config connects a Takeover to the host.
type Config struct {
	ControlPlane ControlPlane
	Data         Data
	Address      Address // nil = no virtual IP
	API          API
	Cluster      Cluster // nil = nothing to tidy up in Kubernetes
	// StartTimeout limits each step of a promotion. An API server on an SD card may take a
	// minute to start.
	StartTimeout time.Duration
	// RebuildTime returns how long the datastore may take to open or compact. Steps that do so get at least that
	// long, since no other host would be faster. nil = StartTimeout is enough.
	RebuildTime func() time.Duration
	// StopGrace is the time that units get to stop before they are killed; 0 = no limit. An API
	// server refuses writes from the moment it is asked to stop, and then waits up to a minute
	// for watches that nobody ends.
	StopGrace time.Duration
	// HasSuccessor is called with the reason why the control plane does not come up, and reports whether another
	// host could take over now; nil = one always could.
	HasSuccessor func(ctx context.Context, why error) bool
	// AllowStart lifts the bar that keeps the control plane's units from starting. It is called once the datastore is
	// in place; nil = there is no bar.
	AllowStart func() error
	// OnInstalled is called once the datastore is in place, just before AllowStart; it may be nil.
	OnInstalled func(ctx context.Context)
	Journal     *Journal
	Log         *slog.Logger
}

// Takeover carries out promotions and demotions. The caller must not run two at once.
type Takeover struct {
	Config

	mu   sync.Mutex
	hung []hungStep // see bound.go

	restore plannedRestore
}

// New returns a Takeover.
func New(cfg Config) *Takeover { return &Takeover{Config: cfg} }

// Recover corrects the journal after a power cut between the rename that installed the replica and
// the journal's record of that step.
func (t *Takeover) Recover(ctx context.Context) error {
	own, err := t.Data.DescribeOwn(ctx)
	if err != nil {
		return fmt.Errorf("look at this host's own datastore: %w", err)
	}
	t.reconcileJournal(own)
	return nil
}

// reconcileJournal corrects the journal's OwnTerm if own, this host's datastore, was installed by a later promotion
// than the journal knows of. That happens after a power cut between the installation and the journal's next write.
func (t *Takeover) reconcileJournal(own OwnData) {
	if own.InstalledBy > t.Journal.OwnTerm {
		t.Journal.setOwnTerm(own.ContentTerm)
	}
}
