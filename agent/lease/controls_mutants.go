//go:build mutants

package lease

var offLagEnds, offAbandon, offUnproven, offUnreachableStandby, offUnreachableArbiter bool

var offStore, offAnnounce, offLasting, offForfeit, offStorer bool

var offSuspicion, offWayBack, offClientWrites bool

var offS3Wait, offDeadline, offTerm, offFirstAck, offMachine, offReceipt, offRemoval, offOutside, offRejoin, offFenced, offPledge, offBlind bool

var offVolumeWait, offVolumeRevoke, offVolumeBlind, offVolumePods, offVolumeEndless, offVolumeOrder, offVolumeRestart, offVolumeImage bool

// SwitchOff switches one protection off for the negative controls; "" switches all on. "term"
// also switches off "machine", which would make up for it.
func SwitchOff(what string) {
	offVolumeWait = what == "volume wait"
	offVolumeRevoke = what == "volume revoke"
	offVolumeBlind = what == "volume blind"
	offVolumePods = what == "volume pods"
	offVolumeEndless = what == "volume endless"
	offVolumeOrder = what == "volume order"
	offStore = what == "store"
	offAnnounce = what == "announce"
	offLasting = what == "lasting"
	offForfeit = what == "forfeit"
	offStorer = what == "storer"
	offRejoin = what == "rejoin"
	offFenced = what == "fenced"
	offPledge = what == "pledge"
	offBlind = what == "blind"
	offReceipt = what == "receipt"
	offRemoval = what == "removal"
	offOutside = what == "outside"
	offS3Wait = what == "S3 wait"
	offDeadline = what == "deadline"
	offTerm = what == "term"
	offFirstAck = what == "first ack"
	offMachine = what == "machine" || what == "term"
	offVolumeRestart = what == "volume restart"
	offVolumeImage = what == "volume image"
	offLagEnds = what == "lag ends"
	offAbandon = what == "abandon"
	offUnproven = what == "unproven"
	offUnreachableStandby = what == "unreachable standby"
	offUnreachableArbiter = what == "unreachable arbiter"
	offSuspicion = what == "suspicion"
	offWayBack = what == "way back"
	offClientWrites = what == "client writes"
}
