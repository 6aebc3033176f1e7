//go:build mutants

package replica

var offJournal, offZeros bool
