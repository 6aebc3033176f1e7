package lease

import "time"

// CandidateReport holds what a candidate last reported of itself.
type CandidateReport struct {
	Node         string
	Machine      uint64        // tells apart several machines with this name, by their hardware; never 0
	TTL          time.Duration // its lease_ttl
	Running      bool          // its control-plane units run
	Ready        bool          // it could take over now: its replica and the identity are complete, and the host is healthy
	Why          string        // why it is not ready
	Reason       Reason        `json:",omitempty"` // the code of Why
	Revision     uint64        // the highest revision in its replica
	Lasting      uint64        `json:",omitempty"` // see [DataPosition]
	FreshAge     time.Duration // the time since its replica was last known to be complete; <0 = not known since boot
	Run          uint64        `json:",omitempty"` // see [Confirmer]
	Priority     int           // among otherwise equal candidates, the highest is chosen
	NeverPromote bool          // it takes part, but is never promoted automatically
	// Asynchronous means that an operator has set it not to confirm writes, and so accepts that it lacks the last ones.
	Asynchronous bool `json:",omitempty"`
	// WentDown has the same meaning as [Renewal.WentDown].
	WentDown bool `json:",omitempty"`
	// Doubt means that its promotion may fail, because its rehearsal did. It is chosen after the other candidates.
	Doubt bool `json:",omitempty"`
	// DiskBusy means that its disk does not finish a write now, so a promotion would take long.
	DiskBusy bool `json:",omitempty"`
	// Ingress means that it has its own pod of the ingress, so it serves clients without the lost master's.
	Ingress bool `json:",omitempty"`
	// OwnTerm is the term in which it last wrote its own datastore as the master. It is set only if the host has no
	// newer replica and could serve that datastore again (R5); otherwise it is 0.
	OwnTerm uint64 `json:",omitempty"`
	// For a cluster that has no master yet:
	OwnRevision uint64 // highest revision in its own datastore; 0 = there is none
	Founder     bool   // this host ran `relevo init`
	// Leaving is why this host gives LeavingTerm back at an operator's request, or has given it back; "" = it does not.
	// A new arbiter learns of the request from here.
	Leaving     string `json:",omitempty"`
	LeavingTerm uint64 `json:",omitempty"`
}

// The events of an Arbiter, besides [Fact] and [Tick]. ID pairs a request with its answer. The
// caller chooses it, and the IDs of renewals grow.
type (
	// Led reports that this host became the raft leader and has applied every committed entry.
	Led struct{}
	// Lost reports that this host is no longer the raft leader.
	Lost struct{}
	// Renewal reports that From asks to renew Term.
	Renewal struct {
		ID      uint64
		From    string
		Machine uint64
		Term    uint64
		Epoch   uint64
		TTL     time.Duration // the length that it counts for its lease
		Serving bool          // see [Holder.Serving]; the lag of standbys is measured against it
		// Synchronous means that the holder is set to have standbys confirm its writes.
		Synchronous bool
		// Trouble is what the holder finds wrong with its own API, disk or hardware; "" = nothing. It has lasted for
		// TroubleFor. The holder may stay the master in that state for Grace; 0 = for ever.
		Trouble           string
		TroubleFor, Grace time.Duration
		// Leaving is why the holder stops at an operator's request; see [Holder.Leaving].
		Leaving string
		// WentDown means that the host crashed or lost power while it served its datastore, and has not served it
		// since. The datastore may have lost its last writes.
		WentDown bool
		// Restarts means that the agent is about to restart, and that the control plane will wait for the next agent.
		Restarts bool
		// DiskFailed means that Trouble is the failure of the holder's disk.
		DiskFailed bool
		// StalledFor is for how long its disk has kept the holder from writing. It is set before the disk counts as
		// failed.
		StalledFor time.Duration
	}
	// Probed reports that the host From has called the API of the holder of Term through the network. OK means that the
	// API answered. Ever means that From has reached an API of this cluster before: a host that never did is no
	// witness.
	Probed struct {
		From     string
		Term     uint64
		OK, Ever bool
		Why      string // why it did not reach the API
		Sightings
	}
	// Gossiped reports whether gossip considers Node alive.
	Gossiped struct {
		Node  string
		Alive bool
	}
	// Confirmed reports the answer of the quorum to [Confirm].
	Confirmed struct {
		ID      uint64
		OK      bool
		Cleared Claim // the Clear field of that [Confirm]
		Level   int   // the lowest feature level among the voters
		// VotersDiskless means that the majority needs a voter whose disk has failed, so it can store no term.
		VotersDiskless bool
	}
	// ReleaseAsked reports that From gives Term back. Receipt is the ID of the newest renewal
	// that was acknowledged to the process that sends this.
	ReleaseAsked struct {
		From      string
		Machine   uint64
		Term      uint64
		Receipt   uint64
		Why, To   string
		Proven    bool // To has all of its data
		Automatic bool // the arbiter had asked for it, see [Ack]
	}
	// Reported delivers the report of a candidate.
	Reported struct{ CandidateReport }
	// Proposed reports the end of a proposal for Term. Refused is true only if the proposal certainly was not committed
	// and never will be.
	Proposed struct {
		Term    uint64
		Refused bool
	}
	// FailedOver reports that the change to Term was automatic. At is when it was committed, on the clock of this host,
	// and is negative for a time before the boot. The caller reports each such change, including those of earlier
	// arbiters, and reports it again if it learns a more exact time.
	FailedOver struct {
		Term uint64
		At   Time
	}
	// FenceConfirmed reports that, according to the fence device, the holder that [Fence] named
	// is off.
	FenceConfirmed struct{ ID uint64 }
	// FenceFailed reports that the fence device did not confirm it.
	FenceFailed struct{ ID uint64 }
	// Paired reports the standby that has a bond with this host, the only voter; "" = none has.
	Paired struct{ Partner string }
	// Failover reports that an operator asks for a new term now. Force skips the checks of readiness, lag, failovers
	// per hour and number of voters. The arbiter always waits until the holder's lease has ended (S3).
	Failover struct {
		To, By, Why string
		Force       bool
	}
)

func (Led) event()            {}
func (Lost) event()           {}
func (Renewal) event()        {}
func (Confirmed) event()      {}
func (ReleaseAsked) event()   {}
func (Reported) event()       {}
func (Proposed) event()       {}
func (FailedOver) event()     {}
func (FenceConfirmed) event() {}
func (FenceFailed) event()    {}
func (Probed) event()         {}
func (Gossiped) event()       {}
func (Paired) event()         {}
func (Failover) event()       {}

// The actions of an Arbiter.
type (
	// Confirm asks a quorum whether this host still leads. The answer comes back as
	// [Confirmed]. Unless Clear is zero, a voter counts only if [Arbiter.Clear] accepts that holder.
	Confirm struct {
		ID    uint64
		Clear Claim
	}
	// Ack grants a renewal. If StepDown is set, it asks the holder to give the term back, for that reason. If Stay is
	// set, the holder should step down but may not yet, for that reason.
	Ack struct {
		ID             uint64
		StepDown, Stay string
		// Listed means that the voters have confirmers for the term. The holder's own state may be too old to show
		// them.
		Listed bool
	}
	// Fence asks the fence device to switch Node off, after a quorum has confirmed once more
	// that this host leads. The answer comes back as [FenceConfirmed] or [FenceFailed].
	Fence struct {
		ID, Term uint64
		Node     string
	}
	// Refuse rejects a renewal for the reason Why.
	Refuse struct {
		ID  uint64
		Why string
	}
	// Propose proposes a new term. The outcome comes back as [Proposed] or as a [Fact].
	Propose struct {
		Term      uint64
		Holder    string
		Machine   uint64
		TTL       time.Duration
		Automatic bool
		Fenced    bool // a fence device confirmed that the previous holder is off
		Reason    string
		By        string   // the operator who asked
		Notes     []string // the evidence that was weighed
	}
	// ProposeMachine proposes that the holder of Term is another machine with the same name
	// from now on, or that it counts a longer lease.
	ProposeMachine struct {
		Term    uint64
		Holder  string
		Machine uint64
		TTL     time.Duration
	}
	// ProposeRelease proposes that Holder has released Term.
	ProposeRelease struct {
		Term        uint64
		Holder, Why string
	}
	// ProposeInSync records which hosts have the newest data, now that the holder of Term
	// serves, and which confirm. These proposals must reach raft in their order, or not at all.
	ProposeInSync struct {
		Term       uint64
		Nodes      []string
		Confirmers Confirmers
		Tenure     Tenure
	}
	// Blocked reports why no host is promoted although Term is over.
	Blocked struct {
		Term uint64
		Why  string
	}
	// ProposeResumed proposes the end of [Resuming].
	ProposeResumed struct{ Epoch uint64 }
)

func (Confirm) action()        {}
func (Ack) action()            {}
func (Refuse) action()         {}
func (Fence) action()          {}
func (Propose) action()        {}
func (ProposeRelease) action() {}
func (ProposeMachine) action() {}
func (ProposeInSync) action()  {}
func (ProposeResumed) action() {}
func (Blocked) action()        {}
