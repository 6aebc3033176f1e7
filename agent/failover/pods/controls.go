//go:build !mutants

package pods

// isSwitchedOff is always false in a normal build. Mutation tests (-tags mutants) switch off the named protection, to
// show that a test notices.
func isSwitchedOff(string) bool { return false }
