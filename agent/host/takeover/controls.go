//go:build !mutants

package takeover

// This protection can be switched off in a test build (-tags mutants), as in agent/lease/controls.go.
const offInsist = false // a control plane is stopped when a check fails, whatever the reason and whoever could follow
