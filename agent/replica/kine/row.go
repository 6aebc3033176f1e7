package kine

import (
	"database/sql"
	"strconv"

	"relevo.dev/relevo/agent/replica/revlog"
)

// gapRow returns the row that kine itself writes for a missing id, so that the copy can create
// it wherever it is missing.
func gapRow(id int64) revlog.Row {
	n := func(v int64) sql.NullInt64 { return sql.NullInt64{Int64: v, Valid: true} }
	return revlog.Row{ID: id, Name: "gap-" + strconv.FormatInt(id, 10), Created: n(0), Deleted: n(1), CreateRevision: n(0), PrevRevision: n(0), Lease: n(0)}
}

// IsGap reports whether a row only fills a revision.
func IsGap(r revlog.Row) bool { return r.Name == gapRow(r.ID).Name }
