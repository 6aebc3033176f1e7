package lease

// The events of a Holder, besides [Fact] and [Tick].
type (
	// Acked reports that the arbiter has acknowledged the renewal for Term that was sent at SentAt with Epoch.
	Acked struct {
		Term   uint64
		SentAt Time
		Epoch  uint64
		Listed bool // see [Ack]
	}
	// Pledged reports that a majority of the voters has granted the [AskPledges] that was sent at SentAt.
	Pledged struct {
		Term   uint64
		SentAt Time
	}
	// Promoted reports that the takeover for Term ended; Err is nil if the control plane runs.
	Promoted struct {
		Term uint64
		Err  error
	}
	// Units reports on the control-plane units of this host. Active is false only if all of
	// them have surely stopped.
	Units struct{ Active bool }
	// NotRenewed reports that the renewal for Term was refused, or that nobody answered it.
	NotRenewed struct{ Term uint64 }
	// NotedLate reports that the lease file was not extended before the moment to stop. The lease watch may be stopping
	// the units, so the holder has to start them anew. Failed means that the file still is not extended.
	NotedLate struct{ Failed bool }
	// ArbiterKnown reports that there is an arbiter again, or a new one. The holder renews at
	// once, because its lease goes on running out.
	ArbiterKnown struct{}
	// Answering reports that the API of Term has a lasting write to answer, see [Announce].
	Answering struct{ Term uint64 }
	// StepDown asks the holder to give the term back: for a switchover, a shutdown, or a dying
	// host. To is the wanted successor, "" for the freshest standby. Automatic means that the
	// arbiter asked, and no person.
	StepDown struct {
		Term      uint64
		Why, To   string
		Automatic bool
	}
)

func (Acked) event()        {}
func (Pledged) event()      {}
func (Promoted) event()     {}
func (Units) event()        {}
func (NotRenewed) event()   {}
func (NotedLate) event()    {}
func (ArbiterKnown) event() {}
func (Answering) event()    {}
func (StepDown) event()     {}

// The actions of a Holder.
type (
	// SendRenewal asks the arbiter to renew Term. The answer comes back as [Acked] or [NotRenewed].
	SendRenewal struct{ Term, Epoch uint64 }
	// AskPledges asks each voter for a pledge (S10). A majority comes back as [Pledged].
	AskPledges struct{ Term uint64 }
	// SetLease passes the lease to the kernel fence (S9) and to the lease file, before anything starts.
	SetLease struct {
		Term     uint64
		Deadline Time
	}
	// ClearLease removes what SetLease wrote.
	ClearLease struct{}
	// Promote starts the takeover for Term. Its end comes back as [Promoted]. It leaves running units alone.
	// Late means that the lease watch may be stopping the units, so the caller must end the watch first unless it sleeps.
	Promote struct {
		Term uint64
		Late bool
	}
	// Demote stops the takeover, if one runs, and the units. The end comes back as
	// Units{false}.
	Demote struct {
		Term uint64
		Why  string
	}
	// Kill kills every process of the units now.
	Kill struct {
		Term uint64
		Why  string
	}
	// Release gives Term back. It is repeated until the committed state shows it.
	Release struct {
		Term      uint64
		Why, To   string
		Automatic bool
		Proven    bool // the caller has found that To has all data
	}
)

func (SendRenewal) action() {}
func (AskPledges) action()  {}
func (SetLease) action()    {}
func (ClearLease) action()  {}
func (Promote) action()     {}
func (Demote) action()      {}
func (Kill) action()        {}
func (Release) action()     {}
