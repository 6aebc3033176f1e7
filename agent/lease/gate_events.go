package lease

// The events of a Gate, besides [Tick].
type (
	// Duty reports the state of this host's mastership. [Holder.Duty] fills it in, except for the last three fields.
	Duty struct {
		Node        string
		Term, Epoch uint64
		Until       Time // the end of its lease; 0 = it has none
		FreshUntil  Time // from then on renewals are overdue, and a failover may be near
		Runs        bool // its control plane may be running
		Leased      bool // this process has had the lease renewed, and is not stopping the control plane
		Lapsed      bool // its lease has ended under this process, and the silent control plane waits for the next one
		Serves      bool // it is the master, and the voters have recorded that
		Recorded    bool // the voters have recorded that it serves, which may be before its promotion has ended
		Listed      bool // the voters have a standby in the confirmer set of Term, as far as this host knows
		Wanted      bool // it is configured to have its writes confirmed
		Installed   bool // the datastore of Term is in place, and an earlier master has served
		Expects     bool // there is a standby that should begin to confirm soon
	}
	// Offered reports that a standby is willing to confirm, and has all writes up to Revision in memory. Revision 0
	// means that it does not follow the master now.
	Offered struct {
		Confirmer
		Revision int64
	}
	// Stored reports that the disk of a host has the lasting writes up to Revision. The host may be the master.
	Stored struct {
		Confirmer
		Revision int64
	}
	// Withdrawn reports that a standby has stopped confirming.
	Withdrawn struct{ Confirmer }
	// IsShut reports that the rule of [Shut] number N is in force, and that the datastore had Revision after that.
	// It comes again when the rule was lost and has been put back.
	IsShut struct {
		N        uint64
		Revision int64
	}
	// Held reports that the datastore had Revision when the kernel held all packets up to Packet. It has no
	// lasting write above Lasting.
	Held struct {
		Packet            uint32
		Revision, Lasting int64
	}
	// Broken reports that after [Shut] number N packets cannot be held, or the datastore cannot be read.
	Broken struct{ N uint64 }
	// Recorded reports the ID of the confirmer set that an arbiter has committed for Term.
	Recorded struct{ Term, ID uint64 }
)

func (Duty) event()      {}
func (Offered) event()   {}
func (Stored) event()    {}
func (Withdrawn) event() {}
func (IsShut) event()    {}
func (Held) event()      {}
func (Broken) event()    {}
func (Recorded) event()  {}

// The actions of a Gate.
type (
	// Shut has the kernel hold the packets that leave the API's port, even after the agent has died. N numbers the
	// attempts. The answer comes back as [IsShut] or [Broken].
	Shut struct{ N uint64 }
	// Open removes the rule of [Shut]. Held packets pass, unless Stopped is set: the last answers of a control plane
	// that has stopped are unconfirmed, and must never arrive.
	Open struct{ Stopped bool }
	// Pass lets all packets up to Packet go.
	Pass struct{ Packet uint32 }
	// AskConfirmers asks the arbiter to replace the set that has the ID Base with Set. The answer comes back as
	// [Recorded].
	AskConfirmers struct {
		Term, Base uint64
		Set        Confirmers
	}
	// Announce asks the caller to give the [Holder] the event [Answering], so that the voters record that it serves.
	Announce struct{ Term uint64 }
	// Late reports that Node has not confirmed in time, and is being taken out of the confirmer set.
	Late struct{ Node string }
)

func (Shut) action()          {}
func (Open) action()          {}
func (Pass) action()          {}
func (AskConfirmers) action() {}
func (Announce) action()      {}
func (Late) action()          {}
