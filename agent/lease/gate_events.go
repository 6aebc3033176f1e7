package lease

// The events of a Gate, besides [Tick].
type (
	// Duty reports where this host stands.
	Duty struct {
		Node        string
		Term, Epoch uint64
		Level       int  // of the cluster, see [Tenure]
		Until       Time // the end of its lease; 0 = it has none
		FreshUntil  Time // from then on renewals are overdue, and a failover may be near
		Runs        bool // its control plane may be running
		Leased      bool // this process has had the lease renewed, and is not stopping the control plane
		Lapsed      bool // its lease has ended under this process, and the silent control plane waits for the next one
		Serves      bool // it is the master, and the voters have recorded that
		Recorded    bool // they have recorded that it serves, which may be before its promotion has ended
		Listed      bool // the voters have a standby in the set of Term, as far as this host knows
		Wanted      bool // writes are to be confirmed
		Installed   bool // the datastore of Term is in place, and an earlier master has served
		Expects     bool // a standby is there that should confirm soon
	}
	// Offered reports that a standby would confirm, and has all up to Revision; 0 = it does not follow now.
	Offered struct {
		Confirmer
		Revision int64
	}
	// Stored reports that the disk of a host has the lasting writes up to Revision. The host may be the master.
	Stored struct {
		Confirmer
		Revision int64
	}
	// Withdrawn reports that a standby confirms no more.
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
	// Recorded reports the ID of the set that an arbiter has committed for Term.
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
	// Shut has the kernel hold what leaves the API's port, also when the agent has died. The answer comes back as
	// [IsShut] or [Broken].
	Shut struct{ N uint64 }
	// Open ends that. Packets that wait pass, unless the control plane has Stopped: what it said last must never
	// arrive.
	Open struct{ Stopped bool }
	// Pass lets all packets up to Packet go.
	Pass struct{ Packet uint32 }
	// AskConfirmers asks A for Set in the place of the set with the ID Base. The answer comes back as [Recorded].
	AskConfirmers struct {
		Term, Base uint64
		Set        Confirmers
	}
	// Announce has the [Holder] get the event [Answering].
	Announce struct{ Term uint64 }
	// Late tells that Node has not confirmed in time, and is being taken out of the set.
	Late struct{ Node string }
)

func (Shut) action()          {}
func (Open) action()          {}
func (Pass) action()          {}
func (AskConfirmers) action() {}
func (Announce) action()      {}
func (Late) action()          {}
