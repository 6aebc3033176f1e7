//go:build !mutants

package cluster

// This switch exists only for mutation tests (-tags mutants), which set it to show that a test notices the missing
// protection. See agent/lease/controls.go.
const offIsolation = false // if true, a host that forgets its votes at a boot still takes part in raft
