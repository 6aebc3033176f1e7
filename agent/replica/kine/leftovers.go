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

// leftoverQuery classifies the next rows up to the revision ?3, in the order of an index. A row is no leftover while
// its successor is above the mark: kine deletes it when it gets there.
const leftoverQuery = `SELECT name, id, CASE
		WHEN NOT EXISTS (SELECT 1 FROM kine AS n WHERE n.name = k.name AND n.id > k.id) THEN ''
		WHEN EXISTS (SELECT 1 FROM kine AS n WHERE n.name = k.name AND n.prev_revision = k.id AND +n.id > ?3) THEN ''
		WHEN (SELECT deleted FROM kine AS n WHERE n.name = k.name ORDER BY n.id DESC LIMIT 1) THEN 'deleted'
		ELSE 'updated' END
	FROM kine AS k WHERE (name, id) > (?1, ?2) AND +id <= ?3 AND name != '` + revlog.CompactKey + `' ORDER BY name, id LIMIT ?4`

// tombstoneQuery has a "+" so that SQLite reads a small index, and not the table.
const tombstoneQuery = `SELECT id FROM kine WHERE deleted != 0 AND +id <= ?`

// leftoversUpTo is the last revision that can be a leftover. Release 1 put the mark on the newest row.
func leftoversUpTo(marks revlog.Marks) int64 { return min(marks.Compact, marks.Head-1) }

// findOldVersions returns the leftovers that have a successor. Those of deleted objects come first, since they are
// about to return. It reads in short transactions, so kine may run meanwhile.
func findOldVersions(ctx context.Context, q querier, marks revlog.Marks) (ids []int64, err error) {
	if offRepair {
		return nil, nil
	}
	scan := leftoverScan{upTo: leftoversUpTo(marks)}
	for more := true; more; {
		if more, err = scan.next(ctx, q); err != nil {
			return nil, fmt.Errorf("look for rows below the compaction mark: %w", err)
		}
	}
	// In the order of the ids, each page of the table is written once.
	slices.Sort(scan.ofDeleted)
	slices.Sort(scan.ofUpdated)
	return append(scan.ofDeleted, scan.ofUpdated...), nil
}

// findLeftovers returns all leftovers. The tombstones hide old versions, so they come last.
func findLeftovers(ctx context.Context, q querier, marks revlog.Marks) ([]int64, error) {
	oldVersions, err := findOldVersions(ctx, q, marks)
	if err != nil || offRepair {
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

func (s *leftoverScan) next(ctx context.Context, q querier) (more bool, err error) {
	rows, err := q.QueryContext(ctx, leftoverQuery, s.lastName, s.lastID, s.upTo, survivorsAtOnce)
	if err != nil {
		return false, err
	}
	defer rows.Close()
	count := 0
	for ; rows.Next(); count++ {
		var object string
		if err := rows.Scan(&s.lastName, &s.lastID, &object); err != nil {
			return false, err
		}
		switch object {
		case "deleted":
			s.ofDeleted = append(s.ofDeleted, s.lastID)
		case "updated":
			s.ofUpdated = append(s.ofUpdated, s.lastID)
		}
	}
	return count == survivorsAtOnce, rows.Err()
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

// writeTurn is how long a repair holds the write lock, and how long it then leaves it to kine. SQLite's longest
// pause between two tries for a lock is as long.
const writeTurn = 100 * time.Millisecond

// deleteSome deletes rows from the beginning of ids for one writeTurn, and returns their number.
func deleteSome(ctx context.Context, tx *sql.Tx, ids []int64) (int, error) {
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
		if time.Since(begin) > writeTurn {
			return i + 1, nil
		}
	}
	return len(ids), nil
}

// ErrLeftovers means that Repair has found leftovers, and could not delete them.
var ErrLeftovers = errors.New("old versions that an earlier release left in the datastore cannot be removed")

// Repair deletes the old versions below the mark, while kine may run, and returns their number. It writes only if there
// are any, and never to a datastore whose revisions have not jumped.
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

// readOldVersions has a connection of its own, because the API's answers wait for that of the Reader.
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

func (r *Reader) deleteInTurns(ctx context.Context, db *sql.DB, ids []int64) error {
	for len(ids) > 0 {
		if err := r.Current(); err != nil {
			return err
		}
		if err := Space(filepath.Dir(r.path), repairMargin); err != nil {
			return err
		}
		deleted := 0
		err := transact(ctx, db, func(tx *sql.Tx) (err error) {
			deleted, err = deleteSome(ctx, tx, ids[:min(len(ids), stepRows)])
			return err
		})
		if err != nil {
			return err
		}
		ids = ids[deleted:]
		if !wait.For(ctx, writeTurn) {
			return ctx.Err()
		}
	}
	return nil
}
