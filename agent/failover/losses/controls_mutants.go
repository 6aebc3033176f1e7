//go:build mutants

package losses

var offReport, offPin bool

// SwitchOff switches one protection off; "" switches all on.
func SwitchOff(name string) {
	offReport = name == "report"
	offPin = name == "pin"
}
