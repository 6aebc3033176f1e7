//go:build !mutants

package spread

// off reports whether a protection is switched off, which only a test build (-tags mutants) can do.
func off(string) bool { return false }
