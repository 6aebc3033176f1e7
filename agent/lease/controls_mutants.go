//go:build mutants

package lease

var offStallIsNoLag, offAbandonLease, offKeepLastConfirmer, offUnreachableStandby, offUnreachableArbiter bool

var offWaitForDisk, offWaitForServed, offLastingWritesCheck, offForfeit, offWaitForStorer, offAcknowledgedCheck, offLastingOnly bool

var offSuspicion, offReplaceUnreachable, offClientWritesCheck bool

var offWaitForLeaseEnd, offStopAtDeadline, offTermCheck, offWaitForFirstAck, offMachineCheck, offReceiptCheck, offWaitForRemoval, offPreferConfirmers, offWaitForRejoin, offKernelFenceCheck, offWaitForPledge, offWaitAfterStart bool

var offVolumeWait, offVolumeRevoke, offVolumeMemoryCheck, offVolumePods, offVolumeEndlessMajority, offVolumeOrder, offVolumeRestart, offVolumeOldDiskCheck bool

var offPairCover, offBondOnDisk, offClaimAnswered, offClaimSpan, offClaimAfterWatch, offClaimInTime, offPairWait, offHearClaim, offBlindness, offWatchFromEcho, offDeclinedBond, offVolumeBond bool

// SwitchOff switches one protection off for the negative controls; "" switches all on. "term"
// also switches off "machine", and "forfeit" also "acknowledged", which would make up for them.
func SwitchOff(what string) {
	offVolumeWait = what == "volume wait"
	offVolumeRevoke = what == "volume revoke"
	offVolumeMemoryCheck = what == "volume blind"
	offVolumePods = what == "volume pods"
	offVolumeEndlessMajority = what == "volume endless"
	offVolumeOrder = what == "volume order"
	offWaitForDisk = what == "store"
	offWaitForServed = what == "announce"
	offLastingWritesCheck = what == "lasting"
	offForfeit = what == "forfeit"
	offWaitForStorer = what == "storer"
	offAcknowledgedCheck = what == "acknowledged" || what == "forfeit"
	offLastingOnly = what == "lasting only"
	offWaitForRejoin = what == "rejoin"
	offKernelFenceCheck = what == "fenced"
	offWaitForPledge = what == "pledge"
	offWaitAfterStart = what == "blind"
	offReceiptCheck = what == "receipt"
	offWaitForRemoval = what == "removal"
	offPreferConfirmers = what == "outside"
	offWaitForLeaseEnd = what == "S3 wait"
	offStopAtDeadline = what == "deadline"
	offTermCheck = what == "term"
	offWaitForFirstAck = what == "first ack"
	offMachineCheck = what == "machine" || what == "term"
	offVolumeRestart = what == "volume restart"
	offVolumeOldDiskCheck = what == "volume image"
	offStallIsNoLag = what == "lag ends"
	offAbandonLease = what == "abandon"
	offKeepLastConfirmer = what == "unproven"
	offUnreachableStandby = what == "unreachable standby"
	offUnreachableArbiter = what == "unreachable arbiter"
	offSuspicion = what == "suspicion"
	offReplaceUnreachable = what == "way back"
	offClientWritesCheck = what == "client writes"
	offPairCover = what == "pair cover"
	offBondOnDisk = what == "pair disk"
	offClaimAnswered = what == "claim answered"
	offClaimSpan = what == "claim span"
	offClaimAfterWatch = what == "claim early"
	offClaimInTime = what == "claim late"
	offPairWait = what == "pair wait"
	offHearClaim = what == "claim heard"
	offBlindness = what == "pair blind"
	offWatchFromEcho = what == "pair echo"
	offDeclinedBond = what == "pair declined"
	offVolumeBond = what == "volume bond"
}
