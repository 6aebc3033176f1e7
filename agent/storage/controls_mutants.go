//go:build mutants

package storage

import (
	"relevo.dev/relevo/agent/storage/plan"
)

var offRevoke, offSettle bool

// SwitchOff makes the step [plan.Revoke] or [plan.Settle] do nothing, for the negative controls. "" restores both.
func SwitchOff(step string) {
	offRevoke = step == plan.Revoke
	offSettle = step == plan.Settle
}
