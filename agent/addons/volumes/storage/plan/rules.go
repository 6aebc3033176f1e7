package plan

import (
	"relevo.dev/relevo/agent/api"
)

// Operation describes how one verb is carried out.
type Operation struct {
	Steps []string
	// CancelableFrom is the step from which an operator may cancel it. One that starts pods can always be cancelled.
	CancelableFrom string

	Installs            bool // the workload has no objects before the step Commit
	NeedsCopyTarget     bool // it is refused if no other host can take copies
	SetsAutoFailover    bool // it takes the options of an automatic failover
	CopiesAfterwards    bool // it ends the pods, so their last writes are copied at once
	ReportsWhileRunning bool // its failure is reported even when the pods are ready
}

// Rules adds the verbs and steps of one kind of workload to those that all kinds share. Its methods are pure. Those
// that take a record are called for all its work, also for that of the shared verbs.
type Rules interface {
	// Operation describes one of the workload's own verbs. It returns the zero value for any other.
	Operation(verb api.Verb) Operation
	// Begun adjusts a record, and the steps of its work, when that has just begun.
	Begun(record *Record)
	// StepDone notes the effect of the current step in the record.
	StepDone(record *Record)
	// Rollback returns the steps that undo the work after the current step has failed, or nil for the default.
	Rollback(record *Record) []string
	// IgnoresHostLoss reports whether the record stays as it is although one of its hosts is off.
	IgnoresHostLoss(record *Record, primaryOff bool) bool
}

// OperationOf describes a verb that all workloads share, or else one that the rules add.
func OperationOf(rules Rules, verb api.Verb) Operation {
	switch verb {
	case api.VerbAppMove:
		// It copies twice, so that the pods are stopped only for the short second copy.
		return Operation{
			Steps:               []string{Pull, CopyData, Stop, CopyData, Activate, Switch, Start, Await},
			ReportsWhileRunning: true,
		}
	case api.VerbAppRestore:
		return Operation{Steps: []string{Stop, Activate, Switch, Start, Await}, ReportsWhileRunning: true}
	case api.VerbLost:
		return Operation{Steps: []string{Stop, Activate, Switch, Start, Await}}
	case api.VerbAppCopy:
		return Operation{Steps: []string{CopyData}, SetsAutoFailover: true, ReportsWhileRunning: true}
	case api.VerbAppStop:
		return Operation{Steps: []string{Stop}, CopiesAfterwards: true}
	case api.VerbAppStart:
		return Operation{Steps: []string{Start, Await}}
	}
	return rules.Operation(verb)
}
