//go:build !mutants

package losses

// These protections can be switched off in a test build (-tags mutants), as in agent/lease/controls.go.
const (
	offReport = false // no loss is reported
	offPin    = false // the data of a loss may be pruned before it is acknowledged
)
