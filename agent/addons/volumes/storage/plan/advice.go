package plan

import (
	"path/filepath"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

// This file puts a [Recovery] into English. It decides nothing.

// WhyCopyHostIdle is the reason for a service whose second host has a fault too.
func WhyCopyHostIdle(host string) string { return host + ", which has its copy, cannot run pods now" }

// DataFolder returns the directory of a workload's data at a place, as users find it.
func DataFolder(name string, place Place) string {
	return filepath.Join(steps.Dir(name, place.Disk), "data")
}

// RestoreCommand returns the command of a remedy that restores the newest copy, in backquotes.
func RestoreCommand(name string, remedy api.Remedy) string {
	flags := map[api.Remedy]string{api.RemedyRestoreInPlace: "--in-place", api.RemedyRestorePartly: "--without-host-paths"}
	return api.AppCommand("restore", name, flags[remedy])
}

// Advice describes the remedies for one application or namespace.
func (s Situation) Advice(remedies []api.Remedy) string {
	var ways []string
	for _, remedy := range remedies {
		ways = append(ways, s.describe(remedy))
	}
	return api.JoinWays(ways)
}

// SharedWays describes each remedy for a list of services. Equal needs get equal words, so that an incident has each
// way once.
func (s Situation) SharedWays(remedies []api.Remedy) (ways []api.Way) {
	for _, remedy := range remedies {
		ways = append(ways, api.Way{Remedy: remedy, Text: s.describeShared(remedy)})
	}
	return ways
}

func (s Situation) describeShared(remedy api.Remedy) string {
	const effect = ", which starts on other hosts what can run there"
	switch remedy {
	case api.RemedySwitchOn:
		return "switch " + s.Host.Host + " on, or repair its network"
	case api.RemedyDeclareLost:
		return "pull its plug and " + s.typeLost() + effect
	case api.RemedyLeaveDisk:
		return s.typeLost() + effect
	case api.RemedyEquipCopyHost:
		if s.Failover != nil && s.Failover.Lacks != "" {
			return "give " + s.CopyHost + " what " + api.AppTitle(s.Name) + " needs (" + s.Failover.Lacks + "), and it moves by itself"
		}
	}
	return s.describe(remedy)
}

func (s Situation) typeLost() string { return "type `sudo relevo lost " + s.Host.Host + "`" }

func (s Situation) describe(remedy api.Remedy) string {
	host := s.Host.Host
	switch remedy {
	case api.RemedySwitchOn:
		if s.Membership == Departed {
			return "switch " + host + " on, or start its agent; if it has left the cluster, let it join again, which keeps all data"
		}
		return "switch " + host + " on"
	case api.RemedyStartAgent:
		return "start the agent on " + host + ": `sudo systemctl restart relevo`"
	case api.RemedyStartKubelet:
		return "start the kubelet of " + host + ": `kubectl describe node " + s.Host.Node + "` shows its state"
	case api.RemedyRestoreName:
		return "give " + host + " its host name back, since it runs the Node " + s.SecondNode + " instead: a warning of `relevo status` has the commands"
	case api.RemedyRejoin:
		return "to keep all its data, let " + host + " join again (`relevo token create`), and move the application"
	case api.RemedyRepairDisk:
		return "cut the power of " + host + ", check its disk, and switch it on again"
	case api.RemedyRepairDataDisk:
		return "check the data disk of " + host + ", and reboot that host: running pods keep a dead mount. Or replace the disk (docs/disks.md)"
	case api.RemedyReboot:
		return "reboot " + host + ", so that its pods get the disk again"
	case api.RemedyMove:
		return api.AppCommand("move", s.Name) + " takes it to another host without loss"
	case api.RemedyMakeRoom:
		return "make room on " + host + ", whose kubelet takes pods again some minutes later"
	case api.RemedyUnblock:
		if s.StuckOn != "" {
			return "switch " + s.StuckOn + " on: the rollback needs its copy from before the update, and relevo keeps trying"
		}
		return "remove what blocks relevo, which keeps trying: " + s.Stuck
	}
	return s.describeLossy(remedy)
}

// describeLossy describes the remedies that do without the last writes.
func (s Situation) describeLossy(remedy api.Remedy) string {
	host := s.Host.Host
	fromBackup := api.AppCommand("restore", s.Name, "--from FILE")
	switch remedy {
	case api.RemedyDeclareLost:
		age := "less than a minute" // A text that changed every second would be notified every second.
		if s.CopyAge >= time.Minute {
			age = api.Age(s.CopyAge)
		}
		return "pull its plug and " + s.typeLost() + ", which starts it on " + s.CopyHost + " from its copy, made " + age + " ago"
	case api.RemedyLeaveDisk:
		return s.typeLost() + ", which starts it on " + s.CopyHost + " from its last copy, if its pods can run there"
	case api.RemedySwitchCopyOn:
		return "switch " + s.CopyHost + " on, which has its copy; then " + s.typeLost()
	case api.RemedyEquipCopyHost:
		return "give " + s.CopyHost + " what its pods need, and it moves by itself"
	case api.RemedyEquipAndLost:
		return "give " + s.CopyHost + " what its pods need, pull the plug of " + host + ", and " + s.typeLost()
	case api.RemedyEquipAndRestore:
		if s.Obstacle.Override == "" { // Only its manifest can end a pin.
			return "let it run on another host (" + s.Obstacle.Why + "), and type " + RestoreCommand(s.Name, remedy)
		}
		return "give another host what it needs (" + s.Obstacle.Why + "), and type " + RestoreCommand(s.Name, remedy)
	case api.RemedyMakeNode:
		return "it returns by itself once " + host + " is a ready Node; with k3s, `sudo relevo deploy k3s` makes it one"
	case api.RemedyUntie:
		return host + " was removed: move its devices and labels to another host, and take its name, paths and volumes out of the service"
	case api.RemedyRestoreCopy:
		if s.Fault == FaultOff && s.Obstacle.Elsewhere != "" {
			return RestoreCommand(s.Name, remedy) + " starts it on " + s.Obstacle.Elsewhere
		}
		return RestoreCommand(s.Name, remedy) + " starts it from its copy"
	case api.RemedyRestore:
		return RestoreCommand(s.Name, remedy) + " tries " + s.CopyHost + " nevertheless"
	case api.RemedyRestoreInPlace:
		return RestoreCommand(s.Name, remedy) + " starts it on " + s.CopyHost + ", and deletes the older copies there"
	case api.RemedyRestorePartly:
		return RestoreCommand(s.Name, remedy) + " starts it without the data that has no copy"
	case api.RemedyAbandonUncopied:
		return "to start without the data that has no copy, pull its plug, and " + s.typeLost() + " and then " +
			RestoreCommand(s.Name, api.RemedyRestorePartly)
	case api.RemedyRestoreOlder:
		return api.AppCommand("restore", s.Name, "--dry-run") + " lists older data"
	case api.RemedyRestoreBackup:
		if s.Fault == FaultOff {
			return fromBackup + " brings the data of a backup back"
		}
		return s.typeLost() + " if it is off; " + fromBackup + " then brings the data of a backup back"
	case api.RemedySalvageAndBackup:
		return "no other host has a usable copy, so save what can still be read in " + DataFolder(s.Name, s.Host) +
			"; switch " + host + " off, and then " + s.typeLost() + "; " + fromBackup + " takes a backup"
	}
	return string(remedy)
}

// Evidence describes [FaultFull] and [FaultDataGone], which only the record's worker finds. It returns "" for any other.
func (s Situation) Evidence() string {
	switch s.Fault {
	case FaultFull:
		return s.Host.Host + " has too little " + s.Shortage + " to run it"
	case FaultDataGone:
		return "its data is gone from " + s.Host.Host
	}
	return ""
}

// Problem describes the fault of a record's host, with the remedies of r.
func (s Situation) Problem(r Recovery) api.Problem {
	host := s.Host.Host
	subject := api.AppSubject(s.Name)
	var code api.Code
	var what, why string
	switch {
	case s.IsStuck():
		code = api.CodeAppStuck
		what = "the work on " + subject + " is stuck"
		why = s.Stuck
	case s.Fault == FaultFull:
		code = api.CodeAppDown
		what = subject + " cannot run on " + host
		why = s.Evidence()
		if s.Obstacle.Why != "" {
			why += ", and it cannot move: " + s.Obstacle.Why
		}
	case s.Fault == FaultDataGone:
		code = api.CodeAppData
		what = subject + " may have lost its data"
		why = s.Evidence()
	case s.Fault == FaultDisk:
		code = api.CodeAppData
		what = subject + " may have lost its data"
		why = "the disk of " + host + " has failed, so its data cannot be copied or moved"
	case s.Fault == FaultDeadMount:
		code = api.CodeAppDown
		what = subject + " cannot reach its data"
		why = "its disk on " + host + " has dropped off and is back, but its pods still have the former mount"
	default:
		code, why = s.describeWait()
		what = subject + " waits for " + host
	}
	p := api.Problem{
		Severity: api.Warning,
		Code:     code,
		What:     what,
		Why:      why,
		Values:   api.Values{Node: host, Other: s.CopyHost, Name: s.Name},
		Do:       s.Advice(r.Remedies),
		Remedies: api.JoinRemedies(r.Remedies),
	}
	copyIsReady := s.Copy == CopyUsable && (p.Code == api.CodeAppWaitsLost || s.Fault == FaultDisk)
	switch {
	case copyIsReady && r.NeedsHost() && !r.Checking:
		p.Case = api.CaseTied
		p.Why += "; it cannot start from its copy: " + r.Why
	case s.MovesWhenOverdue():
		p.Why += "; its copy has all writes, and it starts on " + s.CopyHost + " by itself once " + host + " is overdue, at about " +
			s.OverdueAt.Round(time.Minute).UTC().Format("15:04 UTC")
	case s.Parked && s.Stays != "":
		p.Why += "; it has not moved by itself: " + s.Stays
	case p.Code == api.CodeAppWaitsLost && s.Failover != nil && s.Failover.Last.Waits():
		p.Why += "; it has not moved by itself: " + s.Failover.Last.Err.Error()
	}
	return p
}

// describeWait returns the code and the evidence for a host that does not answer.
func (s Situation) describeWait() (api.Code, string) {
	host := s.Host.Host
	why := host + " does not answer"
	if s.Membership == Removed {
		why = host + " is not a member any more, so the application is neither copied nor managed"
	} else if s.Fault == FaultAgent {
		why = "the kubelet of " + host + " runs, but its agent does not answer"
	}
	switch {
	case s.Membership == Removed && s.Copy != CopyUsable:
		return api.CodeAppWaitsBackup, host + " is not a member any more, and no host that answers has a copy"
	case s.Copy == NoCopy:
		return api.CodeAppWaits, why + ", and no other host has a copy of its present data"
	case s.Copy == CopyHostSilent:
		return api.CodeAppWaits, why + ", nor does " + s.CopyHost + ", which has its copy"
	case s.Copy == CopyDiskFailed:
		return api.CodeAppWaits, why + ", and the disk of " + s.CopyHost + ", which has its copy, has failed"
	case s.Fault == FaultOff:
		return api.CodeAppWaitsRestore, strings.TrimSuffix(host+" is off, and it has not come back on "+s.CopyHost+": "+s.Failed.Why, ": ")
	}
	return api.CodeAppWaitsLost, why
}
