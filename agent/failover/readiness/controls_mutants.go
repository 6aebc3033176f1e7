//go:build mutants

package readiness

var offComparison, offPatience, offDamage bool

// SwitchOff switches one protection off; "" switches all on.
func SwitchOff(name string) {
	offComparison = name == "comparison"
	offPatience = name == "patience"
	offDamage = name == "damage"
}
