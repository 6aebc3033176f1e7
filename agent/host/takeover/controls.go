//go:build !mutants

package takeover

// This switch exists only for mutation tests (-tags mutants), which set it to show that a test notices the missing
// protection. See agent/lease/controls.go.
const offInsist = false // if true, any failed step ends the promotion, even if no other host could take over
