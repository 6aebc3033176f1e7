//go:build mutants

package pods

var switchedOff string

// SwitchOff switches one protection of decide.go off; "" switches all on.
func SwitchOff(name string) { switchedOff = name }

func isSwitchedOff(name string) bool { return name == switchedOff }
