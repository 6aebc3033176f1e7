//go:build mutants

package storage

import (
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
)

var offUsedCopy, offLateStart, offHostEvidence, offReturn, offTargetCheck, offYield, offRevoke, offSettle, offMoveLimit, offVouching, offEarlierCopy bool

var offLastCopy, offDrainCheck, offBudget, offShownCopy bool

// SwitchOff disables one safety step of automatic failover, so that a test can prove that the simulation notices its
// absence. protections.go describes them, and "" enables all again.
func SwitchOff(step string) {
	offUsedCopy = step == "used copy"
	offLateStart = step == "late start"
	offHostEvidence = step == "host evidence"
	offReturn = step == "return"
	offTargetCheck = step == "target check"
	offYield = step == "yield"
	offMoveLimit = step == "move limit"
	offVouching = step == "vouching"
	offEarlierCopy = step == "earlier copy"
	offLastCopy = step == "last copy"
	offDrainCheck = step == "drain check"
	offBudget = step == "budget"
	offShownCopy = step == "shown copy"
	offRevoke = step == plan.Revoke
	offSettle = step == plan.Settle
}
