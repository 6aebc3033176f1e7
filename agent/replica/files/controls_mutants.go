//go:build mutants

package files

var offDamage bool
