//go:build !mutants

package cluster

// These switches exist only for mutation tests (-tags mutants), which set them to show that a test notices the missing
// protection. See agent/lease/controls.go.
const (
	offIsolation = false // if true, a host that forgets its votes at a boot still takes part in raft
	offPairGuard = false // if true, a bound master changes the agreed state without its standby
)
