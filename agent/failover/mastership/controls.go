//go:build !mutants

package mastership

// This protection can be switched off in a test build (-tags mutants), as in agent/lease/controls.go.
const offYield = false // the last master retains the virtual IP although another host has it
