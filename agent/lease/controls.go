//go:build !mutants

package lease

// Each protection can be switched off in a test build, to show that the simulator notices (go test -tags mutants
// ./agent/lease/...). In every other build the switches are constants, and the compiler removes the checks. Each
// comment says what goes wrong with the switch set. H is the holder, A the arbiter, and M the master that moves a
// volume.
const (
	offS3Wait   = false // A gives the term away without waiting
	offDeadline = false // H does not stop when its lease ends
	offTerm     = false // A renews any term, and H ignores a higher one
	offMachine  = false // A renews the lease for any machine with the name of the holder
	offReceipt  = false // A accepts a release that is older than the newest ack
	offRemoval  = false // H stops waiting for a standby before its removal is committed
	offOutside  = false // A promotes a standby outside the set of confirmers
	offRejoin   = false // H empties the set after a restart, and serves unprotected until a standby is back
	offFenced   = false // H lets its units outlast the lease although the kernel does not silence them
	offPledge   = false // a voter clears the next holder while its pledge lasts
	offBlind    = false // a voter that has just started assumes that it has given no pledge
	offFirstAck = false // H starts units before its first renewal is acknowledged

	offStore    = false // H answers a lasting write before a disk has it
	offAnnounce = false // H answers a lasting write before the voters know that it serves
	offLasting  = false // A promotes a host that may lack lasting writes
	offForfeit  = false // a new holder serves its replica although it has restarted since it was chosen
	offStorer   = false // H serves after a power cut although only an absent standby has stored its last writes

	offLagEnds  = false // A counts the time in which H could not write as lag
	offAbandon  = false // H renews until its units have stopped
	offUnproven = false // A empties the set of confirmers for a holder whose disk may have failed

	offUnreachableStandby = false // a standby that cannot be called is ready
	offUnreachableArbiter = false // A keeps its role although it cannot be called
	offSuspicion          = false // A replaces a silent H although the fault may be its own
	offWayBack            = false // an unreachable H stays, since no standby can follow its writes
	offClientWrites       = false // an unreachable H is replaced by a host that lacks what clients have written

	offVolumeWait    = false // M does not wait for the end of a volume's lease
	offVolumeRevoke  = false // M counts a voter that would still grant that lease
	offVolumeBlind   = false // M counts a voter that has forgotten what it has granted
	offVolumePods    = false // M moves although a pod is not known to be fenced
	offVolumeEndless = false // H lifts its fence although no majority knows
	offVolumeOrder   = false // a voter takes a late renewal for the newest
	offVolumeRestart = false // M does not wait after a voter's restart
	offVolumeImage   = false // H counts a voter that may have an old disk
)
