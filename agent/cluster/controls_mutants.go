//go:build mutants

package cluster

var offIsolation, offPairGuard bool

// SwitchOff switches one protection off: "silence" or "pair guard"; "" switches all on.
func SwitchOff(name string) {
	offIsolation = name == "silence"
	offPairGuard = name == "pair guard"
}
