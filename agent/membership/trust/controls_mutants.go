//go:build mutants

package trust

var offTokenSignature, offCAProof bool

// SwitchOff switches one protection off: "token signature" or "CA proof"; "" switches all on.
func SwitchOff(name string) {
	offTokenSignature = name == "token signature"
	offCAProof = name == "CA proof"
}
