//go:build !mutants

package losses

// These switches exist only for mutation tests (-tags mutants), which set one to show that a test notices the missing
// protection. Each comment says what happens then. See agent/lease/controls.go.
const (
	offReport = false // no loss is reported
	offPin    = false // the data of a loss may be pruned before it is acknowledged
)
