//go:build mutants

package membership

var offGoodbye, offDeclaration, offPromises, offAbsence, offHearing, offAddress bool

// SwitchOff switches one protection off: "goodbye", "declaration", "promises", "absence", "hearing" or "address"; "" switches all on.
func SwitchOff(name string) {
	offGoodbye, offDeclaration, offPromises, offAbsence = name == "goodbye", name == "declaration", name == "promises", name == "absence"
	offHearing, offAddress = name == "hearing", name == "address"
}
