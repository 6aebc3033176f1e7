//go:build mutants

package kine

var offCompactMark, offCutJump, offFloor, offRange, offCompaction, offRepair, offRewrite, offCopyFlush bool

// SwitchOff switches the named protection off, and all others on. "" switches all on.
func SwitchOff(what string) {
	offCompactMark = what == "compaction mark"
	offCutJump = what == "jump after a power cut"
	offFloor = what == "floor"
	offRewrite = what == "rewrite"
	offCopyFlush = what == "flush of the replica"
	offRange = what == "range"
	offCompaction = what == "compaction and repair"
	offRepair = offCompaction || what == "repair"
}
