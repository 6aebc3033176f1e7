package kine

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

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
	if err := check(ctx, db, full); err != nil || full {
		return err
	}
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
