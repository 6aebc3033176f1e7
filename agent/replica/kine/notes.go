package kine

import (
	"context"
	"fmt"
	"slices"

	"relevo.dev/relevo/agent/replica/revlog"
)

const createNotesTable = `CREATE TABLE IF NOT EXISTS relevo (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID`

// ReadNotes reads what relevo has noted in the database at path, such as its cluster and term. It checks nothing else
// in the database.
func ReadNotes(ctx context.Context, path string) (revlog.Notes, error) {
	db, err := openReadOnly(ctx, path)
	if err != nil {
		return revlog.Notes{}, err
	}
	defer db.Close()
	return readNotes(ctx, db)
}

// WriteNotes replaces what relevo has noted in the database at path, such as its cluster and term. kine must not run.
func WriteNotes(ctx context.Context, path string, notes revlog.Notes) error {
	return editNotesAndCheckpoint(ctx, path, func(stored *revlog.Notes) { *stored = notes })
}

// readNotes returns relevo's own records about a database, such as its cluster and term, from the table "relevo". They
// are empty if relevo never wrote any.
func readNotes(ctx context.Context, q querier) (revlog.Notes, error) {
	var notes revlog.Notes
	var exists int
	if err := q.QueryRowContext(ctx, `SELECT count(*) FROM sqlite_master WHERE type='table' AND name='relevo'`).Scan(&exists); err != nil {
		return notes, fmt.Errorf("read relevo's notes: %w", err)
	}
	if exists == 0 {
		return notes, nil
	}
	rows, err := q.QueryContext(ctx, `SELECT key, value FROM relevo LIMIT 64`)
	if err != nil {
		return notes, fmt.Errorf("read relevo's notes: %w", err)
	}
	defer rows.Close()
	for rows.Next() {
		var k, v string
		if err := rows.Scan(&k, &v); err != nil {
			return notes, fmt.Errorf("read relevo's notes: %w", err)
		}
		if err := notes.Set(k, v); err != nil {
			return notes, fmt.Errorf("%w: relevo's note %s=%q: %w", revlog.ErrDamaged, k, v, err)
		}
	}
	return notes, rows.Err()
}

// writeNotes stores relevo's own records about a database in the table "relevo", which it creates if that is missing.
func writeNotes(ctx context.Context, q querier, notes revlog.Notes) error {
	if _, err := q.ExecContext(ctx, createNotesTable); err != nil {
		return fmt.Errorf("write relevo's notes: %w", err)
	}
	return writeNotePairs(ctx, q, notes.Pairs())
}

// updateNotes is writeNotes for a database whose notes are stored. It writes only what differs, since a standby calls it
// at each commit.
func updateNotes(ctx context.Context, q querier, stored, notes revlog.Notes) error {
	if stored.Cluster == "" { // the table may be missing
		return writeNotes(ctx, q, notes)
	}
	unchanged := stored.Pairs()
	return writeNotePairs(ctx, q, slices.DeleteFunc(notes.Pairs(), func(kv [2]string) bool { return slices.Contains(unchanged, kv) }))
}

func writeNotePairs(ctx context.Context, q querier, pairs [][2]string) error {
	for _, kv := range pairs {
		if _, err := q.ExecContext(ctx, `INSERT INTO relevo(key, value) VALUES(?, ?) ON CONFLICT(key) DO UPDATE SET value=excluded.value`, kv[0], kv[1]); err != nil {
			return fmt.Errorf("write relevo's notes: %w", err)
		}
	}
	return nil
}
