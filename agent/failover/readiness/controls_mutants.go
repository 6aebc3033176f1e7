//go:build mutants

package readiness

var offComparison, offPatience bool

// SwitchOff switches one protection off; "" switches all on.
func SwitchOff(name string) { offComparison, offPatience = name == "comparison", name == "patience" }
