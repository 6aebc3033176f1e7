//go:build !mutants

package replica

// These protections can be switched off in a test build (-tags mutants), as in agent/lease/controls.go.
const (
	offJournal = false // confirmed rows are not journaled, so a restart of the agent loses them
	offZeros   = false // rows are not checked for values that a failing disk has zeroed
)
