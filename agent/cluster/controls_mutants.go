//go:build mutants

package cluster

var offIsolation bool

// SwitchOff switches one protection off: "silence"; "" switches it on.
func SwitchOff(name string) { offIsolation = name == "silence" }
