//go:build !mutants

package pods

// isSwitchedOff reports whether a protection is switched off, which only a test build (-tags mutants) can do.
func isSwitchedOff(string) bool { return false }
