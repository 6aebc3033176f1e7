//go:build mutants

package takeover

var offInsist bool

// SwitchOff is for mutation tests. The name "insist" disables the retries of a failed promotion step on a host that no
// other could replace. Any other name enables them again.
func SwitchOff(name string) { offInsist = name == "insist" }
