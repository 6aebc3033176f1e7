package kine

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/replica/revlog"
)

// FindDamage reads the whole of a datastore that kine has used. IsCorrupt tells whether the error means damage. full
// also compares the indexes with the table. kine may run meanwhile, but if it begins a checkpoint, the checkpoint and
// all of kine's writers wait for the check.
func FindDamage(ctx context.Context, path string, full bool) error {
	db, err := openReadOnly(ctx, path)
	if err != nil {
		return err
	}
	defer db.Close()
	if _, err := readSchema(ctx, db); errors.Is(err, ErrEmpty) {
		return fmt.Errorf("%w: it is empty", revlog.ErrDamaged)
	} else if err != nil {
		return err
	}
	if err := checkIntegrity(ctx, db, path, full); err != nil || full { // the full check includes checkValues
		return err
	}
	defer startPrefetching(path)()
	return checkValues(ctx, db)
}

// checkValues looks for values that read as zeros, which SQLite's checks do not notice. It reads only the rows that
// are large enough to have a page of their own.
func checkValues(ctx context.Context, q querier) error {
	if _, err := readSchema(ctx, q); errors.Is(err, ErrEmpty) {
		return nil
	}
	rows, err := q.QueryContext(ctx, `SELECT id, name, value, old_value FROM kine WHERE length(value) > 1024 OR length(old_value) > 1024`)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var row revlog.Row
		if err := rows.Scan(&row.ID, &row.Name, (*sql.RawBytes)(&row.Value), (*sql.RawBytes)(&row.OldValue)); err != nil {
			return err
		}
		if err := row.CheckValues(); err != nil {
			return err
		}
	}
	return rows.Err()
}

// inSchema reports whether the database has a table or an index of that name.
func inSchema(ctx context.Context, q querier, name string) (has bool, err error) {
	err = q.QueryRowContext(ctx, `SELECT count(*) FROM sqlite_master WHERE name = ?`, name).Scan(&has)
	return has, err
}

// checkRange returns revlog.ErrDamaged if the table and an index disagree on the number or the sum of the ids in a
// range. At a garbled id, SQLite ends a scan or skips rows without an error, and a standby would take the missing
// rows for compacted.
func checkRange(ctx context.Context, q querier, after, upTo int64) error {
	if has, err := inSchema(ctx, q, "kine_id_deleted_index"); !has || offRange { // offRange is true only in tests
		return err
	}
	var equal bool
	err := q.QueryRowContext(ctx, `SELECT (SELECT count(*), total(id) FROM kine NOT INDEXED WHERE id > ?1 AND id <= ?2) =
		(SELECT count(*), total(id) FROM kine INDEXED BY kine_id_deleted_index WHERE id > ?1 AND id <= ?2)`, after, upTo).Scan(&equal)
	if err == nil && !equal {
		err = fmt.Errorf("%w: the table and its index differ after revision %d", revlog.ErrDamaged, after)
	}
	return err
}

// checkName returns revlog.ErrDamaged if a row's name has unprintable or non-ASCII characters, and the index of names
// does not confirm it. A standby would mistake a garbled name for a different history.
func checkName(ctx context.Context, q querier, r *revlog.Row) error {
	if !strings.ContainsFunc(r.Name, func(c rune) bool { return c < ' ' || c > '~' }) {
		return nil
	}
	if has, err := inSchema(ctx, q, "kine_name_id_index"); !has {
		return err
	}
	var found bool
	err := q.QueryRowContext(ctx, `SELECT count(*) FROM kine INDEXED BY kine_name_id_index WHERE name = ? AND id = ?`, r.Name, r.ID).Scan(&found)
	if err == nil && !found {
		err = fmt.Errorf("%w: the name of revision %d is garbled", revlog.ErrDamaged, r.ID)
	}
	return err
}

// checkBatch verifies that the ids of a batch ascend, and that checkRange confirms any holes between them.
// Consecutive ids need no query, which is the normal case while a standby follows the newest rows.
func (r *Reader) checkBatch(ctx context.Context, after int64, rows []revlog.Row) error {
	last := after
	for i := range rows {
		if rows[i].ID <= last {
			return fmt.Errorf("%w: revision %d follows %d", revlog.ErrDamaged, rows[i].ID, last)
		}
		last = rows[i].ID
	}
	if last-after == int64(len(rows)) {
		return nil
	}
	return r.whileOpen(func() error { return checkRange(ctx, r.db, after, last) })
}

// scanErrorAsDamage wraps the error of a row's Scan in revlog.ErrDamaged, unless ctx has ended. kine never writes a
// column of the wrong type, so only damage explains such an error.
func scanErrorAsDamage(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return err
	}
	return fmt.Errorf("%w: %w", revlog.ErrDamaged, err)
}

// SurvivorIDs lists the rows of a range that a compaction has left, like Survivors, but works if the table is damaged.
// It reads only the ids, from two indexes that have to agree, and returns revlog.UnknownChecksum for each.
func (r *Reader) SurvivorIDs(ctx context.Context, after, upTo, compact int64, limit int) (list []revlog.Survivor, done bool, err error) {
	err = r.inReadTx(ctx, func(tx *sql.Tx) error {
		marks, err := readMarks(ctx, tx)
		if err != nil {
			return err
		}
		if marks.Compact != compact {
			return revlog.ErrCompacted
		}
		if list, err = indexedIDs(ctx, tx, "kine_id_deleted_index", after, upTo, limit); err != nil {
			return err
		}
		fromNameIndex, err := indexedIDs(ctx, tx, "kine_name_id_index", after, upTo, limit)
		if err == nil && !slices.Equal(list, fromNameIndex) {
			err = fmt.Errorf("%w: its indexes differ after revision %d", revlog.ErrDamaged, after)
		}
		return err
	})
	return list, len(list) < limit, err
}

// indexedIDs lists at most limit ids of a range from the named index, without reading the table.
func indexedIDs(ctx context.Context, q querier, index string, after, upTo int64, limit int) (list []revlog.Survivor, err error) {
	ids, err := queryIDs(ctx, q, `SELECT id FROM kine INDEXED BY `+index+` WHERE id > ? AND id <= ? ORDER BY id LIMIT ?`, after, upTo, limit)
	for _, id := range ids {
		list = append(list, revlog.Survivor{ID: id, MetaChecksum: revlog.UnknownChecksum})
	}
	return list, err
}
