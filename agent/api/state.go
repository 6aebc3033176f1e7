package api

import (
	"slices"
	"strings"
)

// State is the verdict on a cluster. `relevo status`, its exit code, the metrics and the web UI all show the same one.
type State string

// The states, the best first.
const (
	StateOK State = "ok"
	// StateUnknown means that no problem is known, but the master has failed to tell which services run.
	StateUnknown  State = "unknown"
	StateWarning  State = "warning"
	StateCritical State = "critical"
)

// Verdict derives [Status.State] from the rest of a status.
func (s Status) Verdict() State {
	switch {
	case slices.ContainsFunc(s.Problems, func(p Problem) bool { return p.Severity == Critical }):
		return StateCritical
	case s.Degraded():
		return StateWarning
	case s.ServicesUnknown():
		return StateUnknown
	}
	return StateOK
}

// Passes reports whether a problem of this kind normally ends by itself.
func (c Code) Passes() bool {
	return strings.HasSuffix(string(c), ".wait") ||
		slices.Contains([]Code{CodeMasterChanging, CodeBoardRestarts, CodeVoteSuspended, CodeCAWaits}, c)
}

// Persists reports whether a problem of this kind follows from what one host has stored, and so holds while that is off.
func (c Code) Persists() bool {
	return slices.Contains([]Code{
		CodeWritesLost, CodeDeployHalf, CodeUndoHalf, CodeUpdateHalf, CodeUpdateSkipped,
		CodeBackupKey, CodeBackupUndecided, CodeBackupLacksData, CodeBackupFailed, CodeBackupDamaged, CodeBackupUnstartable, CodeBackupUnproven,
	}, c)
}
