//go:build !mutants

package kine

// A test build can switch these protections off, to show what happens without them (go test
// -tags mutants ./agent/replica/kine). In every other build they are constants.
const (
	offCompactMark = false // a jump does not mark earlier revisions as compacted
	offCutJump     = false // revisions do not jump after a power cut within a term
	offCompaction  = false // the mark moves without deleting rows, as up to release 7 on a slow host or a full disk
	offRepair      = false // the rows that such a release has left below the mark are not deleted
	offFloor       = false // the jump of a restored backup ignores Notes.Floor
	offRewrite     = false // a flush that follows a failed one counts without the WAL having been written again
	offCopyFlush   = false // a replica's commit stays in the page cache
	offRange       = false // a scan of the table is not compared with an index
)
