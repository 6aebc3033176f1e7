//go:build !mutants

package readiness

// These protections can be switched off in a test build (-tags mutants), as in agent/lease/controls.go.
const (
	offComparison = false // a holder starts without comparing its data with that of the other candidates
	offPatience   = false // a holder waits for no candidate that is silent
	offDamage     = false // a holder never checks its own data for damage
)
