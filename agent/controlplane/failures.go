package controlplane

import (
	"context"
	"slices"

	"relevo.dev/relevo/agent/lease"
)

// Failures lists the failed units of a candidate, for its health report. It leaves out the units that should not run in
// the present phase of the lease. relevo has stopped those itself, and systemd marks a unit as failed if it was killed
// or exited with an error, as k3s always does.
type Failures struct {
	Systemd interface {
		FailedUnits(ctx context.Context) ([]string, error)
	}
	Units        []string // run on the master
	StandbyUnits []string // run on a standby
	Phase        func() lease.Phase
}

// FailedUnits returns systemd's failed units, without those that relevo itself may have stopped: the control plane's
// unless this host is the master, and the standby units unless it is a standby.
func (f Failures) FailedUnits(ctx context.Context) ([]string, error) {
	before := f.Phase()
	all, err := f.Systemd.FailedUnits(ctx)
	after := f.Phase() // the phase may have changed while systemd answered
	stayedIn := func(p lease.Phase) bool { return before == p && after == p }
	var failed []string
	for _, unit := range all {
		switch {
		case slices.Contains(f.Units, unit) && !stayedIn(lease.Master):
		case slices.Contains(f.StandbyUnits, unit) && !stayedIn(lease.Standby):
		default:
			failed = append(failed, unit)
		}
	}
	return failed, err
}
