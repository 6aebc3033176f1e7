package plan

import (
	"cmp"
	"time"

	"relevo.dev/relevo/agent/api"
)

// Fault is what keeps a host from running a service.
type Fault int

// The faults.
const (
	NoFault        Fault = iota
	FaultSilent          // its agent does not answer, and its pods may still write
	FaultAgent           // the same, and its kubelet is known to run
	FaultOff             // see [HostStates.Off]
	FaultKubelet         // its agent answers, and its Node is not ready
	FaultDisk            // its agent answers, and its system disk has failed
	FaultDataDisk        // only the disk with the data has failed
	FaultDeadMount       // that disk is back, and the pods still have its former mount
	FaultFull            // it works, and its kubelet keeps the pods off for a shortage
	FaultDataGone        // it works, and lacks the data, as after a replacement
)

// Silences reports whether the host's agent does not answer.
func (f Fault) Silences() bool { return f == FaultSilent || f == FaultAgent || f == FaultOff }

// Membership is what a host is to relevo's cluster.
type Membership int

// The kinds of membership.
const (
	Member   Membership = iota
	Departed            // its agent has announced its end
	Removed
	Stranger // a Node that does not run relevo
)

// CopyState tells whether the copy of a service's data can be used.
type CopyState int

// The states of a copy.
const (
	NoCopy CopyState = iota
	CopyUsable
	CopyHostSilent
	CopyDiskFailed
)

// Situation is what is known of a service and its host. The service may be one Deployment or StatefulSet, or all that
// share a record. Each reason is empty unless it applies.
type Situation struct {
	Host       Place
	Fault      Fault // with NoFault the result is a forecast
	Membership Membership

	Uncopied string // why some of its data exists only on the host
	Tied     string // why it cannot run while the host is away, wherever it starts
	NoMaster string // why the cluster has no master without the host
	NotLost  string // why the master would not declare the host lost

	SecondNode string // with FaultKubelet, the Node that the host runs instead

	// Only a single service has these.
	Strays      bool // a new pod could start on another host, without the uncopied data
	Booting     bool // the host's agent has just started, and its kubelet may follow
	JustFailed  bool // a new pod has not had time to start
	Rescheduled bool // its newest pod is on a sound host

	// Replacement is what becomes of its pods if it has no record. The fields below are then empty.
	Replacement api.Forecast

	Name       string // of its record
	Copy       CopyState
	CopyHost   string
	CopyAge    time.Duration
	Obstacle   Obstacle       // to `relevo lost`; with FaultFull, to a move
	Failed     Obstacle       // of the last operation
	Recovering bool           // see [Work.Recovers]
	Declared   bool           // `relevo lost` has begun that recovery, so an Obstacle will end it
	Leaving    bool           // see [Work.Leaves]
	Parked     bool           // see [Work.IsParked]
	OverdueAt  time.Time      // of a record that is parked
	Stays      string         // why it has not left its host for a planned stop
	Refills    bool           // with FaultDataGone, relevo restores it once the host takes pods
	Shortage   string         // with FaultFull, what the host is short of
	Stuck      string         // why a step of its work has been failing for a while
	StuckOn    string         // the silent host whose copy that step needs for a rollback; "" = none
	Failover   *FailoverState // nil = it has no automatic failover
}

// Obstacle is why a service does not start from its copy.
type Obstacle struct {
	Why       string
	Override  api.Remedy // the restore that starts it nevertheless; "" = none is known
	Elsewhere string     // another host that could run it, to which a restore would go on
}

// FailoverState is how far the automatic failover of a service is.
type FailoverState struct {
	Forecast   Decision // of [DecideFailover], with a [Forecast]
	Last       Decision // of the guard
	Overdue    bool     // the guard has been blocked for as long as a lease takes to expire
	Possible   bool     // see [Record.CanFailOver]
	Begun      bool
	Paused     bool
	Unchecked  bool   // this master does not know yet whether the pods could start on the second host
	Unsuitable bool   // the pods could not start on the second host
	Lacks      string // what that lacks for them
}

// Awaited is what a service waits for while its host has a fault.
type Awaited int

// Only a service that awaits a person has remedies.
const (
	AwaitsPerson    Awaited = iota
	AwaitsStart             // of its host, or of a new pod
	AwaitsMove              // see [Recovery.Moving]
	AwaitsStraggler         // its host may follow others that have just returned; otherwise it moves
	AwaitsNewPod            // which should be ready by now, so the host is no longer the cause
)

// Recovery says what becomes of a service without its host, and what a person can do.
type Recovery struct {
	Outcome     api.Outcome
	Why         string
	StartsEmpty bool // on another host
	Awaits      Awaited
	WhyManual   string       // why its automatic failover would not begin
	Moving      bool         // relevo is bringing it back, or only time has to pass
	Checking    bool         // relevo is finding out whether it can
	Remedies    []api.Remedy // alternatives, the safest first; none if nothing is wrong, or while it is checking
	// Admission has the alternatives that let an order proceed on a silent host. That takes `relevo lost` even where
	// this alone would bring nothing back, as before the restore of a backup.
	Admission []api.Remedy
}

// DecideRecovery is the one source of forecasts and advice for a service whose host fails. All outputs only put its
// result into words.
func DecideRecovery(s Situation) Recovery {
	r := Recovery{WhyManual: s.whyManual(), Moving: s.isMoving(), Admission: s.admission()}
	if r.Moving && s.isInDoubt() {
		r.Moving = false
		r.Checking = true
		r.WhyManual = "relevo is still checking whether it can start on " + s.CopyHost
	}
	r.Outcome, r.Why = s.outcome(r)
	if s.Strays {
		r.StartsEmpty = true
		r.Why += ", so it waits for its host"
	}
	r.Awaits = s.awaited(r)
	switch {
	case r.Awaits != AwaitsPerson:
	case s.IsStuck():
		r.Remedies = []api.Remedy{api.RemedyUnblock}
	case s.Fault != NoFault && !r.Checking:
		r.Remedies = s.remedies(r)
	}
	return r
}

// awaited reads r.Moving and r.Outcome.
func (s Situation) awaited(r Recovery) Awaited {
	returnsByItself := r.Outcome == api.OutcomeReplaced || r.Outcome == api.OutcomeMoves
	switch {
	case s.Booting && s.Fault != FaultDataGone: // A replacement may have no kubelet to wait for.
		return AwaitsStart
	case r.Moving && s.Failover != nil && !s.Failover.Begun && s.Failover.Last.Reason == ReasonStraggler:
		return AwaitsStraggler
	case r.Moving:
		return AwaitsMove
	case returnsByItself && s.JustFailed:
		return AwaitsStart
	case s.Rescheduled && r.Outcome != api.OutcomeWaits:
		return AwaitsNewPod
	}
	return AwaitsPerson
}

// isInDoubt reports whether a service that seems to be moving may well be unable to start on its second host.
func (s Situation) isInDoubt() bool {
	if s.Recovering {
		unsuitable := s.Failover != nil && s.Failover.Unsuitable
		return s.Declared && (s.Obstacle.Why != "" || unsuitable)
	}
	return s.Fault.Silences() && s.Failover.Unchecked
}

// MovesWhenOverdue reports whether it has stopped for a shutdown, and nothing is known to keep it from its second host.
func (s Situation) MovesWhenOverdue() bool { return s.Parked && s.Stays == "" && s.Copy == CopyUsable }

// IsStuck reports whether its work is held up by something other than the fault of its host.
func (s Situation) IsStuck() bool {
	needsHost := s.Fault == FaultSilent || s.Fault == FaultAgent || s.Fault == FaultDisk
	return s.Stuck != "" && (!needsHost || (s.Failover != nil && s.Failover.Begun))
}

func (s Situation) admission() []api.Remedy {
	switch {
	case !s.Fault.Silences() || s.Fault == FaultOff:
		return nil
	case s.Membership == Removed:
		return []api.Remedy{api.RemedyRejoin, api.RemedyDeclareLost}
	case s.Fault == FaultAgent:
		return []api.Remedy{api.RemedyStartAgent}
	}
	return []api.Remedy{api.RemedySwitchOn, api.RemedyDeclareLost}
}

// NeedsHost reports whether `relevo lost` would not bring the service back.
func (r Recovery) NeedsHost() bool {
	return r.Outcome == api.OutcomeStaysDown || r.Outcome == api.OutcomeDataLost
}

func (s Situation) whyManual() string {
	switch {
	case s.Failover == nil:
		return ""
	case s.Failover.Forecast.Waits():
		return s.Failover.Forecast.Err.Error()
	}
	return cmp.Or(s.NoMaster, s.NotLost)
}

func (s Situation) isMoving() bool {
	auto := s.Failover
	switch {
	case s.IsStuck():
		return false
	case s.Fault == FaultFull || s.Fault == FaultDataGone:
		return s.Leaving || s.Recovering
	case auto != nil && auto.Unsuitable && (!s.Recovering || s.Fault != FaultOff):
		return false
	case s.Recovering && (s.Fault == FaultOff || !s.Fault.Silences()): // Otherwise it cannot stop the old pods.
		return true
	case auto == nil || auto.Paused || !s.Fault.Silences() || s.Copy != CopyUsable:
		return false
	case auto.Begun:
		return true
	case s.Fault == FaultAgent: // Its kubelet may start pods that are not fenced.
		return false
	case auto.Last.Reason == ReasonLeaseHeld || auto.Last.Reason == ReasonStraggler:
		return true
	}
	// Any other obstacle may pass too: at first, for example, the host is not yet declared lost.
	return auto.Possible && !auto.Overdue
}

// outcome reads r.Moving, r.Checking and r.WhyManual.
func (s Situation) outcome(r Recovery) (api.Outcome, string) {
	auto := s.Failover
	switch {
	case s.Uncopied != "":
		return api.OutcomeDataLost, s.Uncopied
	case s.Name != "" && (s.Copy == NoCopy || s.Copy == CopyDiskFailed):
		return api.OutcomeDataLost, "it has no copy yet"
	case s.Tied != "" || s.NoMaster != "":
		return api.OutcomeStaysDown, cmp.Or(s.Tied, s.NoMaster)
	case s.Name == "":
		return s.Replacement.Outcome, s.Replacement.Why
	case auto != nil && auto.Lacks != "":
		return api.OutcomeStaysDown, auto.Lacks
	case r.Moving || (auto != nil && r.WhyManual == "") || s.MovesWhenOverdue():
		return api.OutcomeMoves, ""
	case s.Copy == CopyHostSilent:
		return api.OutcomeStaysDown, WhyCopyHostIdle(s.CopyHost)
	case s.Obstacle.Why != "":
		return api.OutcomeStaysDown, s.Obstacle.Why
	case r.Checking || (auto != nil && auto.Unsuitable):
		return api.OutcomeStaysDown, r.WhyManual
	}
	return api.OutcomeWaits, r.WhyManual
}

// remedies returns the repair of the host, which loses nothing, and then the way to do without it.
func (s Situation) remedies(r Recovery) []api.Remedy {
	repair := api.RemedySwitchOn
	switch {
	case s.Membership == Removed:
		return s.afterRemoval(r)
	case s.Fault == FaultFull && s.Name != "" && s.Obstacle.Why == "":
		return []api.Remedy{api.RemedyMove, api.RemedyMakeRoom}
	case s.Fault == FaultFull:
		return []api.Remedy{api.RemedyMakeRoom}
	case s.Fault == FaultDataGone && s.Copy != CopyUsable:
		return []api.Remedy{api.RemedyRestoreOlder}
	case s.Fault == FaultDataGone && s.Refills:
		return []api.Remedy{api.RemedyMakeNode}
	case s.Fault == FaultDataGone && s.isPartlyCopied():
		return []api.Remedy{api.RemedyRestorePartly}
	case s.Fault == FaultDataGone:
		return []api.Remedy{api.RemedyRestoreCopy}
	case s.Fault == FaultAgent:
		return []api.Remedy{api.RemedyStartAgent}
	case s.Fault == FaultKubelet && s.SecondNode != "":
		return []api.Remedy{api.RemedyRestoreName}
	case s.Fault == FaultKubelet:
		return []api.Remedy{api.RemedyStartKubelet}
	case s.Fault == FaultDeadMount:
		return []api.Remedy{api.RemedyReboot}
	case s.Fault == FaultDataDisk:
		repair = api.RemedyRepairDataDisk
	case s.Fault == FaultDisk:
		repair = api.RemedyRepairDisk
	}
	switch other := s.withoutHost(r); {
	case other == "":
		return []api.Remedy{repair}
	case other == api.RemedySalvageAndBackup, other == api.RemedySwitchCopyOn, other == api.RemedyLeaveDisk && s.Fault == FaultDisk:
		return []api.Remedy{other} // A host with a failed system disk may never boot again.
	default:
		return []api.Remedy{repair, other}
	}
}

// afterRemoval always has a way to do without the host. If that is not known to be off, it may also join again.
func (s Situation) afterRemoval(r Recovery) []api.Remedy {
	way := s.withoutHost(r)
	switch {
	case s.Name != "" && s.Copy != CopyUsable:
		return []api.Remedy{api.RemedyRestoreBackup}
	case way == "" && (s.Name == "" || s.Tied != ""):
		way = api.RemedyUntie
	case way == "" && s.Fault == FaultOff && s.Obstacle.Why != "":
		way = api.RemedyEquipAndRestore
	case way == "" || way == api.RemedyEquipCopyHost:
		way = api.RemedyEquipAndLost
	}
	if s.Fault == FaultOff {
		return []api.Remedy{way}
	}
	return []api.Remedy{api.RemedyRejoin, way}
}

func (s Situation) isPartlyCopied() bool {
	return s.Name != "" && (s.Uncopied != "" || s.Obstacle.Override == api.RemedyRestorePartly)
}

// withoutHost returns how the service can run on another host, or "".
func (s Situation) withoutHost(r Recovery) api.Remedy {
	recorded := s.Name != ""
	partlyCopied := s.isPartlyCopied()
	switch {
	case s.Membership == Stranger || s.Tied != "" || s.NoMaster != "":
		return ""
	case recorded && s.Copy != CopyUsable:
		return s.withoutCopy()
	case s.Fault == FaultOff && !recorded:
		return ""
	case s.Fault == FaultOff && partlyCopied:
		return api.RemedyRestorePartly
	case s.Fault == FaultOff && s.Obstacle.Elsewhere != "":
		return api.RemedyRestoreCopy
	case s.Fault == FaultOff && s.Obstacle.Override == api.RemedyRestore:
		return api.RemedyEquipAndRestore
	case s.Fault == FaultOff && s.Obstacle.Why != "":
		return s.Obstacle.Override
	case s.Fault == FaultOff:
		return cmp.Or(s.Failed.Override, api.RemedyRestore)
	case partlyCopied:
		return api.RemedyAbandonUncopied
	case s.Failover != nil && s.Failover.Unsuitable:
		return api.RemedyEquipCopyHost
	case r.NeedsHost():
		return ""
	case recorded && !s.Fault.Silences():
		return api.RemedyLeaveDisk
	}
	return api.RemedyDeclareLost
}

func (s Situation) withoutCopy() api.Remedy {
	switch {
	case s.Fault == FaultDisk && s.Copy == CopyHostSilent:
		return api.RemedySwitchCopyOn
	case s.Fault == FaultDisk:
		return api.RemedySalvageAndBackup
	case s.Fault == FaultOff && s.Copy == NoCopy:
		return api.RemedyRestoreOlder
	}
	return ""
}
