//go:build !mutants

package files

// offDamage makes Mirror.Update accept damaged files. A test build (-tags mutants) can set it, as in
// agent/lease/controls.go.
const offDamage = false
