package kine

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"relevo.dev/relevo/agent/replica/revlog"
)

// compactedTable holds the ids of the rows that the replica's own compaction has deleted.
//
// A replica compacts itself ahead of its master. Otherwise a promotion would have to delete the master's whole
// backlog while the API is down. The ids stay in the table for as long as the master may list them as survivors, so
// that any other missing row still counts as damage.
const compactedTable = "relevo_compacted"

// keptRevisions is the number of revisions of history that a replica keeps, as kine does by default. `relevo
// diff-lost` reads that history.
const keptRevisions = 1000

// CompactionDue reports whether Compact should be called: the replica is complete, and its uncompacted history exceeds
// the keptRevisions that it retains by at least the stepRows of one call.
func (c *Copy) CompactionDue() bool {
	return c.notes.Complete && c.head-c.mark >= keptRevisions+stepRows && !offCompaction // offCompaction is true only in tests
}

// Compact deletes one batch of old versions from the replica, ahead of the master's own compaction, so that a promotion
// has less to do. It records their ids in compactedTable, because the master still has these rows, and their absence
// would otherwise count as a mismatch. It has its own transaction, so a failure loses no row. Call it after Commit.
func (c *Copy) Compact(ctx context.Context) error {
	var end int64
	ctx = context.WithoutCancel(ctx) // database/sql would drop an interrupted connection
	err := transact(ctx, c.db, func(tx *sql.Tx) (err error) {
		if end, err = stepEnd(ctx, tx, c.mark, c.head-keptRevisions, stepRows); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, `CREATE TABLE IF NOT EXISTS `+compactedTable+` (id INTEGER PRIMARY KEY)`); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, `INSERT OR IGNORE INTO `+compactedTable+` `+obsoleteQuery, c.mark, end); err != nil {
			return err
		}
		return compactRange(ctx, tx, c.mark, end)
	})
	if err != nil {
		return fmt.Errorf("compact the replica: %w", err)
	}
	c.mark = end
	return nil
}

// withoutCompacted takes the list of the rows that the master still has in a range, and returns it without the rows
// that the replica has already compacted by itself, whose ids are in compactedTable. It also removes the ids from that
// table that the master no longer lists.
func withoutCompacted(ctx context.Context, tx *sql.Tx, after, upTo int64, list []revlog.Survivor) ([]revlog.Survivor, error) {
	if exists, err := inSchema(ctx, tx, compactedTable); !exists {
		return list, err
	}
	compacted, err := queryIDs(ctx, tx, `SELECT id FROM `+compactedTable+` WHERE id > ? AND id <= ? ORDER BY id`, after, upTo)
	if err != nil || len(compacted) == 0 {
		return list, err
	}
	var rest []revlog.Survivor
	listed := make([]bool, len(compacted))
	for _, s := range list {
		if i, found := slices.BinarySearch(compacted, s.ID); found {
			listed[i] = true
		} else {
			rest = append(rest, s)
		}
	}
	forget, err := tx.PrepareContext(ctx, `DELETE FROM `+compactedTable+` WHERE id = ?`)
	if err != nil {
		return nil, err
	}
	defer forget.Close()
	for i, id := range compacted {
		if listed[i] {
			continue
		}
		if _, err := forget.ExecContext(ctx, id); err != nil {
			return nil, err
		}
	}
	return rest, nil
}
