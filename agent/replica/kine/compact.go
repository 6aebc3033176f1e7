package kine

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/replica/revlog"
)

// kine relies on one invariant: at or below the compaction mark, a key has at most one row, and that row is not a
// tombstone. Since 0.17.1 its compaction never looks below the mark. So the mark may only move in the transaction
// that deletes the obsolete rows that it passes.

// One step of a compaction covers at most this much of the log, which bounds its duration and the size of the WAL.
const (
	stepRows  = 500
	stepBytes = 4 << 20
)

// ErrUnfinished means that a compaction has made progress, and has used half of its context's time. The next call
// continues it. So a caller can tell a large backlog from a disk that hangs.
var ErrUnfinished = errors.New("the compaction is not finished")

// obsoleteQuery selects the rows that a compaction from ?1 to ?2 deletes. Unlike kine's query, it finds old versions
// by the name of the key. So it never deletes a tombstone and keeps a leftover of the same key (see leftovers.go).
const obsoleteQuery = `SELECT old.id FROM
		(SELECT name, max(id) AS id FROM kine NOT INDEXED WHERE id > ?1 AND id <= ?2 AND name != '` + revlog.CompactKey + `' GROUP BY name) AS newest
		CROSS JOIN kine AS old ON old.name = newest.name AND old.id < newest.id
	UNION SELECT id FROM kine WHERE deleted != 0 AND id > ?1 AND id <= ?2`

// stepEnd returns the revision at which the next step of a compaction from mark to target ends: after maxRows rows or
// stepBytes of values, or else at target.
func stepEnd(ctx context.Context, q querier, mark, target int64, maxRows int) (int64, error) {
	rows, err := q.QueryContext(ctx, `SELECT id, coalesce(length(value),0) + coalesce(length(old_value),0) FROM kine
		WHERE id > ? AND id <= ? ORDER BY id`, mark, target)
	if err != nil {
		return 0, err
	}
	defer rows.Close()
	var bytes int64
	for count := 1; rows.Next(); count++ {
		var id, size int64
		if err := rows.Scan(&id, &size); err != nil {
			return 0, err
		}
		if id <= mark {
			return 0, fmt.Errorf("%w: revision %d follows %d", revlog.ErrDamaged, id, mark)
		}
		bytes += size
		if count >= maxRows || bytes >= stepBytes {
			return id, nil
		}
	}
	return target, rows.Err()
}

// compactRange deletes the rows that are obsolete between mark and upTo, and moves the compaction mark to upTo.
func compactRange(ctx context.Context, tx *sql.Tx, mark, upTo int64) error {
	if !offCompaction { // offCompaction is true only in tests
		if _, err := tx.ExecContext(ctx, `DELETE FROM kine WHERE id IN (`+obsoleteQuery+`)`, mark, upTo); err != nil {
			return fmt.Errorf("compact up to revision %d: %w", upTo, err)
		}
	}
	_, err := tx.ExecContext(ctx, `UPDATE kine SET prev_revision = ? WHERE name = ? AND coalesce(prev_revision,0) = ?`, upTo, revlog.CompactKey, mark)
	return err
}

// compactStopped compacts a datastore whose kine is stopped. It first removes the obsolete rows that releases up to 7
// have left below the compaction mark (the leftovers). It then compacts all but the newest row, which stays because its
// id is the datastore's revision.
//
// Each step is a transaction that kine could have made, so the work can end anywhere. On a full disk the steps get
// smaller. After half of ctx's time it returns ErrUnfinished, and the next call continues.
func compactStopped(ctx context.Context, db *sql.DB, marks revlog.Marks) error {
	deadline, hasDeadline := ctx.Deadline()
	halfTime := time.Now().Add(time.Until(deadline) / 2)
	leftovers, err := findLeftovers(ctx, db, marks)
	if err != nil {
		return err
	}
	mark := marks.Compact
	target := marks.Head - 1
	maxRows := stepRows
	progressed := false
	for len(leftovers) > 0 || mark < target {
		if progressed && hasDeadline && time.Now().After(halfTime) {
			return ErrUnfinished
		}
		deleted := 0
		end := mark
		err := transact(ctx, db, func(tx *sql.Tx) (err error) {
			if len(leftovers) > 0 {
				deleted, err = deleteForOneTurn(ctx, tx, leftovers[:min(len(leftovers), maxRows)])
				return err
			}
			if end, err = stepEnd(ctx, tx, mark, target, maxRows); err != nil {
				return err
			}
			return compactRange(ctx, tx, mark, end)
		})
		switch {
		case err == nil:
			leftovers = leftovers[deleted:]
			mark = end
			progressed = true
		case isDiskFull(err):
			// Emptying the WAL makes room. If the WAL was empty already, the step is too large for this disk.
			hadPages, checkpointErr := emptyWAL(ctx, db)
			if !hadPages {
				maxRows /= 2
			}
			if checkpointErr != nil || maxRows == 0 {
				return errors.Join(err, checkpointErr)
			}
		default:
			return err
		}
	}
	return nil
}

// emptyWAL moves the WAL's content into the database and truncates the WAL. It also reports whether the WAL had
// committed pages, which a passive checkpoint tells beforehand.
func emptyWAL(ctx context.Context, q querier) (hadPages bool, err error) {
	var busy, pages, moved int64
	if err := q.QueryRowContext(ctx, "PRAGMA wal_checkpoint(PASSIVE)").Scan(&busy, &pages, &moved); err != nil {
		return false, fmt.Errorf("checkpoint: %w", err)
	}
	return pages > 0, checkpoint(ctx, q)
}

// transact calls do in a transaction, which it commits, or rolls back if do fails.
func transact(ctx context.Context, db *sql.DB, do func(*sql.Tx) error) error {
	// database/sql would roll a cancelled transaction back in a goroutine, and keep the file open meanwhile.
	tx, err := db.BeginTx(context.WithoutCancel(ctx), nil)
	if err != nil {
		return err
	}
	if err := do(tx); err != nil {
		_ = tx.Rollback() // on a full disk, SQLite has already rolled back
		return err
	}
	return tx.Commit()
}
