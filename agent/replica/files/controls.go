//go:build !mutants

package files

// offDamage lets a mirror take damaged files. A test build (-tags mutants) can set it, as in agent/lease/controls.go.
const offDamage = false
