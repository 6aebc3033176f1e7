package api

import (
	"slices"
	"strings"
)

// Remedy is the code of one way to bring back a service whose host has failed. The web UI has a text for each.
type Remedy string

// The remedies that keep all data.
const (
	RemedySwitchOn       Remedy = "switch-on"
	RemedyStartAgent     Remedy = "start-agent"
	RemedyStartKubelet   Remedy = "start-kubelet"
	RemedyRestoreName    Remedy = "restore-name" // of a host that has registered a second Node
	RemedyRejoin         Remedy = "rejoin"
	RemedyRepairDisk     Remedy = "repair-disk"
	RemedyRepairDataDisk Remedy = "repair-data-disk"
	RemedyReboot         Remedy = "reboot"
	RemedyMove           Remedy = "move"
	RemedyMakeRoom       Remedy = "make-room"
	RemedyUnblock        Remedy = "unblock" // a step that relevo keeps trying
)

// The remedies that start it on another host, without its last writes.
const (
	RemedyDeclareLost      Remedy = "declare-lost"       // pull the plug, and `relevo lost`
	RemedyLeaveDisk        Remedy = "leave-disk"         // `relevo lost` for a host that answers
	RemedySwitchCopyOn     Remedy = "switch-copy-on"     // and then RemedyLeaveDisk
	RemedyEquipCopyHost    Remedy = "equip-copy-host"    // the automatic failover then goes on
	RemedyEquipAndLost     Remedy = "equip-and-lost"     // for a removed host that is not known to be off
	RemedyEquipAndRestore  Remedy = "equip-and-restore"  // for one that is
	RemedyMakeNode         Remedy = "make-node"          // of the host that has replaced its own
	RemedyUntie            Remedy = "untie"              // change the service, so that it needs nothing of a removed host
	RemedyRestoreCopy      Remedy = "restore-copy"       // nothing is known to be in its way
	RemedyRestore          Remedy = "restore"            // whatever the host with the copy lacks
	RemedyRestoreInPlace   Remedy = "restore-in-place"   // which deletes the older copies
	RemedyRestorePartly    Remedy = "restore-partly"     // without the data that has no copy
	RemedyAbandonUncopied  Remedy = "abandon-uncopied"   // RemedyDeclareLost, and then RemedyRestorePartly
	RemedyRestoreOlder     Remedy = "restore-older"      // a copy of earlier data
	RemedyRestoreBackup    Remedy = "restore-backup"     // `relevo lost`, and then the data of a backup
	RemedySalvageAndBackup Remedy = "salvage-and-backup" // likewise, after saving what a failed disk still gives
)

// The remedies that only a [WorkloadStatus] has.
const (
	RemedyUncordon       Remedy = "uncordon"
	RemedyAwaitUpdate    Remedy = "await-update"
	RemedyInspectPod     Remedy = "inspect-pod"
	RemedyPlugDevice     Remedy = "plug-device"
	RemedyMoveBack       Remedy = "move-back"
	RemedyAwaitReturn    Remedy = "await-return"  // to its former host
	RemedyReopenHost     Remedy = "reopen-host"   // that has the data of its hostPath
	RemedyUncordonHome   Remedy = "uncordon-home" // the Node [Values.Other] of that host
	RemedyPinToData      Remedy = "pin-to-data"
	RemedyAcceptStray    Remedy = "accept-stray" // go on without that data
	RemedyRestoreEarlier Remedy = "restore-earlier"
)

// ActsOnHost reports whether a remedy is the same step for all services of a host.
func (r Remedy) ActsOnHost() bool {
	return slices.Contains([]Remedy{
		RemedySwitchOn, RemedyStartAgent, RemedyStartKubelet, RemedyRestoreName, RemedyRejoin, RemedyRepairDisk, RemedyRepairDataDisk, RemedyReboot,
		RemedyMakeRoom, RemedyAwaitUpdate, RemedyDeclareLost, RemedyLeaveDisk,
	}, r)
}

// Way is a remedy with its sentence.
type Way struct {
	Remedy Remedy
	Text   string
}

// TextsOf returns the sentences of some ways.
func TextsOf(ways []Way) (texts []string) {
	for _, way := range ways {
		texts = append(texts, way.Text)
	}
	return texts
}

// Remedies lists alternatives with spaces between them, the safest first. As a string it keeps [Problem] comparable.
type Remedies string

// NoRemedyNeeded is what an [App] has while relevo brings it back, or finds out whether it can.
const NoRemedyNeeded Remedies = "wait"

// lostSuffices reports whether `relevo lost` is advised, and alone starts an application that waits.
// It is the default while no remedy is named.
func (r Remedies) lostSuffices() bool {
	return r == "" || slices.Contains(r.List(), RemedyDeclareLost)
}

// List is the reverse of [JoinRemedies].
func (r Remedies) List() (all []Remedy) {
	for code := range strings.FieldsSeq(string(r)) {
		all = append(all, Remedy(code))
	}
	return all
}

// JoinRemedies returns a list of remedies.
func JoinRemedies(all []Remedy) Remedies {
	var codes []string
	for _, remedy := range all {
		codes = append(codes, string(remedy))
	}
	return Remedies(strings.Join(codes, " "))
}
