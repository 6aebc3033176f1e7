//go:build !mutants

package storage

// A build with the tag mutants can switch these protections off, to show that the simulation notices.
const (
	offRevoke       = false // a failover does not wait until the lease is revoked
	offSettle       = false // a failover that is rolled back does not wait for the end of the deleted pods
	offUsedCopy     = false // a volume returns to its former host although its pods have run on the copy
	offLateStart    = false // the same, if they start after the return has begun
	offHostEvidence = false // the same, if only their host knows that they have run
	offReturn       = false // a volume stays on a host on which its pods do not start
	offTargetCheck  = false // a volume moves to a host that lacks what its pods need
	offYield        = false // no copy is made while a pod is awaited
	offMoveLimit    = false // a volume leaves one full host after the other
	offVouching     = false // a volume is restored after a replacement although the old host may run
	offLastCopy     = false // a departure goes on without its last copy if the primary has gone
	offDrainCheck   = false // a cordon alone moves a volume
	offBudget       = false // a departure ends pods that a disruption budget holds
	offShownCopy    = false // a confirmed restore takes the copy that is the newest by then
	offEarlierCopy  = false // the last copy of a deleted claim is replaced or expires, although its successor runs empty
)
