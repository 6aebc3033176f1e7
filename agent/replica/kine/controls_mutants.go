//go:build mutants

package kine

var offCompactMark, offCutJump, offFloor, offRange, offCompaction, offRepair bool

// SwitchOff switches one protection off, and all others on. "" switches all on.
func SwitchOff(what string) {
	offCompactMark, offCutJump, offFloor = what == "compaction mark", what == "jump after a power cut", what == "floor"
	offRange = what == "range"
	offCompaction = what == "compaction and repair"
	offRepair = offCompaction || what == "repair"
}
