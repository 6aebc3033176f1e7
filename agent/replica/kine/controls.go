//go:build !mutants

package kine

// A test build can switch these protections off, to show what happens without them (go test
// -tags mutants ./agent/replica/kine). In every other build they are constants.
const (
	offCompactMark = false // a jump does not mark earlier revisions as compacted
	offCutJump     = false // revisions do not jump after a power cut within a term
	offCompaction  = false // the mark moves without deleting rows, as up to release 7 on a slow host or a full disk
	offRepair      = false // what such a release has left below the mark stays
	offFloor       = false // the revisions of a restored backup jump from its own
	offRange       = false // a scan of the table is not compared with an index
)
