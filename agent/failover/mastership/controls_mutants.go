//go:build mutants

package mastership

var offYield bool

// SwitchOff switches the protection "yield" off; "" switches it on.
func SwitchOff(name string) { offYield = name == "yield" }
