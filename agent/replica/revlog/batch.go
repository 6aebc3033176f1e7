package revlog

import "errors"

// Limits of one batch, and of one row. kine takes requests of up to 4 MiB, and a row has two
// values. A row above MaxRow cannot be copied; the error names it.
const (
	MaxBatchRows  = 500
	MaxBatchBytes = 256 << 10
	MaxRow        = 12 << 20
)

// ErrCompacted means that the log was compacted between two parts of one answer. The caller must start over.
var ErrCompacted = errors.New("the log was compacted meanwhile")

// ErrReplaced means that there is now another file at the path that was opened.
var ErrReplaced = errors.New("the datastore file was replaced")

// ErrMismatch means that the replica lacks a row that the master has, or has a different row. The datastore must then
// be copied again.
var ErrMismatch = errors.New("the replica differs from the master")

// Batch is the result of one read transaction.
type Batch struct {
	Rows    []Row
	More    bool  // the batch was cut off: there are more rows
	Head    int64 // highest id in the table
	Compact int64 // the log is compacted up to this revision
}

// Marks tell a database's newest revision, and up to which revision it is compacted.
type Marks struct {
	Head    int64 // highest id in the table
	Compact int64 // the log is compacted up to here
	// CompactRows are the rows in which kine stores Compact.
	CompactRows   []CompactRow
	HighestUsedID int64 // highest id ever used (sqlite_sequence)
}

// Schema tells how a datastore keeps its rows. A replica has the schema of its master's datastore.
type Schema struct {
	// NameType is "etcd" for etcd. For kine it is the declared type of the column name: "INTEGER"
	// up to kine 0.16.3, "TEXT" from 0.16.4. A database keeps the type that it was created with.
	NameType string
	// Indexes are the names of kine's own indexes that exist, sorted.
	Indexes []string
}
