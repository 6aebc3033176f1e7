//go:build !mutants

package trust

// These protections can be switched off in a test build (-tags mutants), as in agent/lease/controls.go.
const (
	offTokenSignature = false // a server lets a host in by a token that the arbiter has made
	offCAProof        = false // the roster may bring in any CA
)
