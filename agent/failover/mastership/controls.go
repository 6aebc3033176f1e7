//go:build !mutants

package mastership

// These protections can be switched off in a test build (-tags mutants), as in agent/lease/controls.go.
const (
	offYield   = false // a host without the lease keeps the virtual IP although another host has it
	offWitness = false // a standby borrows the virtual IP without asking whether others hear the master
	offGuard   = false // a standby borrows it without the kernel's rules
)
