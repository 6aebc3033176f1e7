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

// FindDamage reads all of a datastore that has been served; see IsCorrupt for the error. full also compares the
// indexes with the table. kine may run, but a checkpoint of it waits for the check, and so do its writers then.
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
	if err := check(ctx, db, path, full); err != nil || full {
		return err
	}
	defer prefetch(path)()
	return checkValues(ctx, db)
}

// checkValues reads the rows that are large enough for a page of their own.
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
		var r revlog.Row
		if err := rows.Scan(&r.ID, &r.Name, (*sql.RawBytes)(&r.Value), (*sql.RawBytes)(&r.OldValue)); err != nil {
			return err
		}
		if err := r.CheckValues(); err != nil {
			return err
		}
	}
	return rows.Err()
}

func inSchema(ctx context.Context, q querier, name string) (has bool, err error) {
	err = q.QueryRowContext(ctx, `SELECT count(*) FROM sqlite_master WHERE name = ?`, name).Scan(&has)
	return has, err
}

// checkRange compares the ids of a range with an index. At a garbled id SQLite ends a scan or skips rows without an
// error, and a standby would take the missing ones for compacted.
func checkRange(ctx context.Context, q querier, after, upTo int64) error {
	if has, err := inSchema(ctx, q, "kine_id_deleted_index"); !has || offRange {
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

// checkName looks an unusual name up in an index. A standby would take a garbled one for another history.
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

// checkBatch checks the ids of a batch. That takes no query while a standby follows the newest rows.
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

// mistyped marks the error of a scan. kine never writes a column that does not convert.
func mistyped(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return err
	}
	return fmt.Errorf("%w: %w", revlog.ErrDamaged, err)
}

// SurvivorIDs works like Survivors for a damaged table. It reads two indexes, which have to agree, and knows no checksums.
func (r *Reader) SurvivorIDs(ctx context.Context, after, upTo, compact int64, limit int) (list []revlog.Survivor, done bool, err error) {
	err = r.read(ctx, func(tx *sql.Tx) error {
		m, err := readMarks(ctx, tx)
		if err != nil {
			return err
		}
		if m.Compact != compact {
			return revlog.ErrCompacted
		}
		if list, err = indexedIDs(ctx, tx, "kine_id_deleted_index", after, upTo, limit); err != nil {
			return err
		}
		again, err := indexedIDs(ctx, tx, "kine_name_id_index", after, upTo, limit)
		if err == nil && !slices.Equal(list, again) {
			err = fmt.Errorf("%w: its indexes differ after revision %d", revlog.ErrDamaged, after)
		}
		return err
	})
	return list, len(list) < limit, err
}

func indexedIDs(ctx context.Context, q querier, index string, after, upTo int64, limit int) (list []revlog.Survivor, err error) {
	ids, err := queryIDs(ctx, q, `SELECT id FROM kine INDEXED BY `+index+` WHERE id > ? AND id <= ? ORDER BY id LIMIT ?`, after, upTo, limit)
	for _, id := range ids {
		list = append(list, revlog.Survivor{ID: id, Meta: revlog.NoMeta})
	}
	return list, err
}
