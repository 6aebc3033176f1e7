//go:build mutants

package lease

var offLagEnds, offAbandon, offUnproven, offUnreachableStandby, offUnreachableArbiter bool

var offS3Wait, offDeadline, offTerm, offFirstAck, offMachine, offReceipt, offRemoval, offOutside, offRejoin, offFenced, offPledge, offBlind bool

var offVolumeWait, offVolumeRevoke, offVolumeBlind, offVolumePods, offVolumeEndless, offVolumeOrder, offVolumeRestart, offVolumeImage bool

// SwitchOff switches one protection off for the negative controls; "" switches all on. "term"
// also switches off "machine", which would make up for it.
func SwitchOff(what string) {
	offVolumeWait, offVolumeRevoke, offVolumeBlind = what == "volume wait", what == "volume revoke", what == "volume blind"
	offVolumePods, offVolumeEndless, offVolumeOrder = what == "volume pods", what == "volume endless", what == "volume order"
	offRejoin, offFenced, offPledge, offBlind = what == "rejoin", what == "fenced", what == "pledge", what == "blind"
	offReceipt, offRemoval, offOutside = what == "receipt", what == "removal", what == "outside"
	offS3Wait, offDeadline, offTerm, offFirstAck, offMachine = what == "S3 wait", what == "deadline", what == "term", what == "first ack", what == "machine" || what == "term"
	offVolumeRestart = what == "volume restart"
	offVolumeImage = what == "volume image"
	offLagEnds = what == "lag ends"
	offAbandon = what == "abandon"
	offUnproven = what == "unproven"
	offUnreachableStandby = what == "unreachable standby"
	offUnreachableArbiter = what == "unreachable arbiter"
}
