package kine

import (
	"database/sql"
	"strconv"

	"relevo.dev/relevo/agent/replica/revlog"
)

// gapRow returns the row with which kine fills a missing id. Such a row depends only on its id, so a replica can
// create it without the master.
func gapRow(id int64) revlog.Row {
	notNull := func(v int64) sql.NullInt64 { return sql.NullInt64{Int64: v, Valid: true} }
	return revlog.Row{
		ID:             id,
		Name:           "gap-" + strconv.FormatInt(id, 10),
		Created:        notNull(0),
		Deleted:        notNull(1),
		CreateRevision: notNull(0),
		PrevRevision:   notNull(0),
		Lease:          notNull(0),
	}
}

// IsGap reports whether a row only fills a missing id, and is not a change of a key.
func IsGap(r revlog.Row) bool { return r.Name == gapRow(r.ID).Name }
