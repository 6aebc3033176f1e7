//go:build !mutants

package kine

// A test build can switch these protections off, to show what happens without them (go test
// -tags mutants ./agent/replica/kine). In every other build they are constants.
const (
	offCompactMark = false // a jump does not mark earlier revisions as compacted
	offCutJump     = false // revisions do not jump after a power cut within a term
	offFloor       = false // the revisions of a restored backup jump from its own
	offRange       = false // a scan of the table is not compared with an index
)
