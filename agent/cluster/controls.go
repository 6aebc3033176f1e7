//go:build !mutants

package cluster

// This protection can be switched off in a test build (-tags mutants), as in agent/lease/controls.go.
const offIsolation = false // a host that forgets its votes goes on voting
