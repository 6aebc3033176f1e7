package kine

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/util/wait"
)

// Leftovers are rows at or below the compaction mark that kine will never delete. Releases up to 7 left them at a
// jump. When kine compacts the last version of a deleted object and its tombstone, an old version becomes the newest
// row of its key, and the object is back.

// leftoverQuery reads the next ?4 rows up to revision ?3, in the order of the index on (name, id), after position
// (?1, ?2). It labels each leftover with the state of its object, 'deleted' or 'updated', and other rows with an
// empty string. The newest row of a key is not labelled. Nor is a row whose successor is above the mark: kine deletes
// that row when its compaction reaches the successor.
const leftoverQuery = `SELECT name, id, CASE
		WHEN NOT EXISTS (SELECT 1 FROM kine AS n WHERE n.name = k.name AND n.id > k.id) THEN ''
		WHEN EXISTS (SELECT 1 FROM kine AS n WHERE n.name = k.name AND n.prev_revision = k.id AND +n.id > ?3) THEN ''
		WHEN (SELECT deleted FROM kine AS n WHERE n.name = k.name ORDER BY n.id DESC LIMIT 1) THEN 'deleted'
		ELSE 'updated' END
	FROM kine AS k WHERE (name, id) > (?1, ?2) AND +id <= ?3 AND name != '` + revlog.CompactKey + `' ORDER BY name, id LIMIT ?4`

// tombstoneQuery selects the tombstones up to a revision. The "+" makes SQLite read a small index, and not the table.
const tombstoneQuery = `SELECT id FROM kine WHERE deleted != 0 AND +id <= ?`

// leftoversUpTo returns the highest revision at which to look for obsolete rows that kine will never delete
// (leftovers). That is the compaction mark, but never the newest row, although a datastore that release 1 promoted can
// have its mark there.
func leftoversUpTo(marks revlog.Marks) int64 { return min(marks.Compact, marks.Head-1) }

// findOldVersions returns the ids of the superseded rows that releases up to 7 have left below the compaction mark,
// where kine never deletes them. Those of deleted objects come first: once kine compacts the tombstone, such a row
// brings its object back. It reads in short transactions, so kine may run meanwhile.
func findOldVersions(ctx context.Context, q querier, marks revlog.Marks) (ids []int64, err error) {
	if offRepair { // true only in tests
		return nil, nil
	}
	scan := leftoverScan{upTo: leftoversUpTo(marks)}
	for more := true; more; {
		if more, err = scan.next(ctx, q); err != nil {
			return nil, fmt.Errorf("look for rows below the compaction mark: %w", err)
		}
	}
	// Deleting in the order of the ids writes each page of the table only once.
	slices.Sort(scan.ofDeleted)
	slices.Sort(scan.ofUpdated)
	return append(scan.ofDeleted, scan.ofUpdated...), nil
}

// findLeftovers returns the ids of all obsolete rows that releases up to 7 have left below the compaction mark, in the
// order in which to delete them. The tombstones come last, because without its tombstone an old version would bring the
// object back.
func findLeftovers(ctx context.Context, q querier, marks revlog.Marks) ([]int64, error) {
	oldVersions, err := findOldVersions(ctx, q, marks)
	if err != nil || offRepair { // offRepair is true only in tests
		return nil, err
	}
	tombstones, err := queryIDs(ctx, q, tombstoneQuery, leftoversUpTo(marks))
	return append(oldVersions, tombstones...), err
}

// leftoverScan holds the state of findOldVersions.
type leftoverScan struct {
	upTo                 int64
	lastName             string
	lastID               int64
	ofDeleted, ofUpdated []int64
}

// next examines the next rows below the compaction mark, and collects the ids of the superseded ones that kine will
// never delete, separately for deleted and for updated objects. more is false at the end of the table.
func (s *leftoverScan) next(ctx context.Context, q querier) (more bool, err error) {
	rows, err := q.QueryContext(ctx, leftoverQuery, s.lastName, s.lastID, s.upTo, maxRowsPerScan)
	if err != nil {
		return false, err
	}
	defer rows.Close()
	count := 0
	for ; rows.Next(); count++ {
		var objectState string
		if err := rows.Scan(&s.lastName, &s.lastID, &objectState); err != nil {
			return false, err
		}
		switch objectState {
		case "deleted":
			s.ofDeleted = append(s.ofDeleted, s.lastID)
		case "updated":
			s.ofUpdated = append(s.ofUpdated, s.lastID)
		}
	}
	return count == maxRowsPerScan, rows.Err()
}

func queryIDs(ctx context.Context, q querier, query string, args ...any) ([]int64, error) {
	rows, err := q.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var ids []int64
	for rows.Next() {
		var id int64
		if err := rows.Scan(&id); err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, rows.Err()
}

// writeLockTurn is how long a repair holds the write lock, and how long it then leaves the lock to kine. It equals
// SQLite's longest pause between two attempts to get a lock.
const writeLockTurn = 100 * time.Millisecond

// deleteForOneTurn deletes the rows with these ids in order, and returns how many it deleted. It stops after
// writeLockTurn, because a running kine cannot write until the transaction ends.
func deleteForOneTurn(ctx context.Context, tx *sql.Tx, ids []int64) (int, error) {
	remove, err := tx.PrepareContext(ctx, `DELETE FROM kine WHERE id = ?`)
	if err != nil {
		return 0, err
	}
	defer remove.Close()
	begin := time.Now()
	for i, id := range ids {
		if _, err := remove.Exec(id); err != nil {
			return 0, fmt.Errorf("delete revision %d: %w", id, err)
		}
		if time.Since(begin) > writeLockTurn {
			return i + 1, nil
		}
	}
	return len(ids), nil
}

// ErrLeftovers means that Repair has found leftovers, and could not delete them.
var ErrLeftovers = errors.New("old versions that an earlier release left in the datastore cannot be removed")

// Repair deletes the superseded rows that releases up to 7 have left below the compaction mark, where they can bring a
// deleted object back, and returns their number. kine may run meanwhile. Such rows stem from a jump of the revisions
// at a promotion, so a datastore without a jump (a fork) is not examined.
//
// The newest row of a key stays, also if it is a tombstone. kine creates a deleted key again in several transactions,
// and fails if the tombstone vanishes between them. A tombstone alone does no harm, and the next jump deletes it.
func (r *Reader) Repair(ctx context.Context) (int, error) {
	forks, err := r.Forks(ctx)
	if err != nil || len(forks) == 0 {
		return 0, err
	}
	found, err := readOldVersions(ctx, r.path)
	if err != nil {
		return 0, fmt.Errorf("read the datastore %s: %w", r.path, err)
	}
	if len(found) == 0 {
		return 0, nil
	}
	// Checkpoints are left to kine. Before SQLite 3.51.3, two processes that checkpoint can lose commits.
	db, err := openReadWrite(ctx, r.path, false, "wal_autocheckpoint(0)", "synchronous(NORMAL)", "cache_size(-1024)")
	if err != nil {
		return 0, fmt.Errorf("%w: open %s: %w", ErrLeftovers, r.path, err)
	}
	defer db.Close()
	if err := r.deleteInTurns(ctx, db, found); err != nil {
		return 0, fmt.Errorf("%w: %w", ErrLeftovers, err)
	}
	return len(found), nil
}

// readOldVersions returns the ids of the superseded rows below the compaction mark (see findOldVersions). It opens a
// connection of its own: the Reader's must stay free, because API responses that await the standbys depend on its
// queries.
func readOldVersions(ctx context.Context, path string) ([]int64, error) {
	db, err := openReadOnly(ctx, path)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	marks, err := readMarks(ctx, db)
	if err != nil {
		return nil, err
	}
	return findOldVersions(ctx, db, marks)
}

// repairMargin is the free space without which a repair does not write. It exceeds what one turn adds to the WAL.
const repairMargin = 8 << 20

// deleteInTurns deletes the rows with these ids in short transactions, and pauses after each so that kine can write.
// It fails if the file was replaced or the disk is nearly full.
func (r *Reader) deleteInTurns(ctx context.Context, db *sql.DB, ids []int64) error {
	for len(ids) > 0 {
		if err := r.CheckStillValid(); err != nil {
			return err
		}
		if err := RequireFreeSpace(filepath.Dir(r.path), repairMargin); err != nil {
			return err
		}
		deleted := 0
		err := transact(ctx, db, func(tx *sql.Tx) (err error) {
			deleted, err = deleteForOneTurn(ctx, tx, ids[:min(len(ids), stepRows)])
			return err
		})
		if err != nil {
			return err
		}
		ids = ids[deleted:]
		if !wait.For(ctx, writeLockTurn) {
			return ctx.Err()
		}
	}
	return nil
}
