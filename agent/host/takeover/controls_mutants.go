//go:build mutants

package takeover

var offInsist bool

// SwitchOff switches the protection "insist" off; "" switches it on.
func SwitchOff(name string) { offInsist = name == "insist" }
