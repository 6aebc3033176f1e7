//go:build mutants

package mastership

var offYield, offWitness, offGuard bool

// SwitchOff switches the protection "yield", "witness" or "guard" off; "" switches all on.
func SwitchOff(name string) {
	offYield = name == "yield"
	offWitness = name == "witness"
	offGuard = name == "guard"
}
