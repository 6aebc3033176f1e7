//go:build mutants

package membership

var offGoodbye, offDeclaration, offPromises, offAbsence, offHearing bool

// SwitchOff switches one protection off: "goodbye", "declaration", "promises", "absence" or "hearing"; "" switches all on.
func SwitchOff(name string) {
	offGoodbye, offDeclaration, offPromises, offAbsence = name == "goodbye", name == "declaration", name == "promises", name == "absence"
	offHearing = name == "hearing"
}
