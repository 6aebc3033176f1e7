//go:build !mutants

package replica

// These protections can be switched off in a test build (-tags mutants), as in agent/lease/controls.go.
const (
	offJournal = false // confirmed rows wait in the agent's memory alone
	offZeros   = false // a row that a page of zeros has hit counts like any other
)
