//go:build !mutants

package lease

// These are the test controls.
//
// Each protection can be switched off in a test build, to show that the simulator notices (go test -tags mutants
// ./agent/lease/...). In every other build the switches are constants, and the compiler removes the checks. Each
// comment says what goes wrong with the switch set. H is the holder, A the arbiter, and M the master that moves a
// volume.
const (
	offWaitForLeaseEnd  = false // A gives the term away without waiting
	offStopAtDeadline   = false // H does not stop when its lease ends
	offTermCheck        = false // A renews any term, and H ignores a higher one
	offMachineCheck     = false // A renews the lease for any machine with the name of the holder
	offReceiptCheck     = false // A accepts a release that is older than the newest ack
	offWaitForRemoval   = false // H stops waiting for a standby before its removal is committed
	offPreferConfirmers = false // A promotes a standby outside the set of confirmers
	offWaitForRejoin    = false // H empties the set after a restart, and serves unprotected until a standby is back
	offKernelFenceCheck = false // H lets its units outlast the lease although the kernel does not silence them
	offWaitForPledge    = false // a voter clears the next holder while its pledge lasts
	offWaitAfterStart   = false // a voter that has just started assumes that it has given no pledge
	offWaitForFirstAck  = false // H starts units before its first renewal is acknowledged

	offWaitForDisk        = false // H answers a lasting write before a disk has it
	offWaitForServed      = false // H answers a lasting write before the voters know that it serves
	offLastingWritesCheck = false // A promotes a host that may lack lasting writes
	offForfeit            = false // a new holder serves its replica although it has restarted since it was chosen
	offWaitForStorer      = false // H serves after a power cut although only an absent standby has stored its last writes
	offAcknowledgedCheck  = false // H serves although a voter knows of an acknowledged write that H lacks
	offLastingOnly        = false // H waits for a host that is ahead by Leases, or by a write that was never acknowledged

	offStallIsNoLag      = false // A counts the time in which H could not write as lag
	offAbandonLease      = false // H renews until its units have stopped
	offKeepLastConfirmer = false // A empties the set of confirmers for a holder whose disk may have failed

	offUnreachableStandby = false // a standby that cannot be called is ready
	offUnreachableArbiter = false // A keeps its role although it cannot be called
	offSuspicion          = false // A replaces a silent H although the fault may be its own
	offReplaceUnreachable = false // an unreachable H stays, since no standby can follow its writes
	offClientWritesCheck  = false // an unreachable H is replaced by a host that lacks what clients have written

	offPairCover       = false // a bound master renews its lease without its standby
	offBondOnDisk      = false // it forgets its bond at a boot
	offClaimAnswered   = false // it goes on alone although the tiebreaker has not answered
	offClaimSpan       = false // one answer is enough for that
	offClaimAfterWatch = false // it counts claims from before its standby has begun to watch
	offClaimInTime     = false // it counts claims after the end of its lease
	offPairWait        = false // the standby takes over before that end
	offHearClaim       = false // it takes over although it has heard a claim
	offBlindness       = false // it takes over although it has missed the tiebreaker
	offWatchFromEcho   = false // a delayed call puts its watch off
	offDeclinedBond    = false // a delayed call makes it enter a bond that it has declined

	offVolumeWait            = false // M does not wait for the end of a volume's lease
	offVolumeRevoke          = false // M counts a voter that would still grant that lease
	offVolumeMemoryCheck     = false // M counts a voter that has forgotten what it has granted
	offVolumePods            = false // M moves although a pod is not known to be fenced
	offVolumeEndlessMajority = false // H lifts its fence although no majority knows
	offVolumeOrder           = false // a voter takes a late renewal for the newest
	offVolumeRestart         = false // M does not wait after a voter's restart
	offVolumeBond            = false // M counts a renewal from before the bond in which it has lost H
	offVolumeOldDiskCheck    = false // H counts a voter that may have an old disk
)
