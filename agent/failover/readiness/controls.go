//go:build !mutants

package readiness

// These switches exist only for mutation tests (-tags mutants), which set one to show that a test notices the missing
// protection. Each comment says what happens then. See agent/lease/controls.go.
const (
	offComparison = false // a holder starts without comparing its data with that of the other candidates
	offPatience   = false // a holder waits for no candidate that is silent
	offDamage     = false // a holder never checks its own data for damage
)
