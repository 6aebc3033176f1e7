package kine

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"

	"modernc.org/sqlite"
)

// snapshotPages is the number of pages that Snapshot copies in one step, before it looks at its context again.
const snapshotPages = 256

// Snapshot makes a consistent copy of a database at dst, page by page, even while another program writes to it. dst
// must not exist. The result is a single file.
func Snapshot(ctx context.Context, path, dst string) error {
	fail := func(err error) error { return fmt.Errorf("copy %s to %s: %w", path, dst, err) }
	if _, err := os.Stat(dst); err == nil {
		return fail(os.ErrExist)
	}
	db, err := openReadOnly(ctx, path)
	if err != nil {
		return fail(err)
	}
	defer db.Close()
	dstDSN, err := dsn(dst, "rwc", "synchronous(OFF)")
	if err != nil {
		return fail(err)
	}
	conn, err := db.Conn(ctx)
	if err != nil {
		return fail(err)
	}
	defer conn.Close()
	// Without one read transaction around all steps, each write would restart the copy.
	tx, err := conn.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
	if err != nil {
		return fail(err)
	}
	defer tx.Rollback()
	// SQLite begins the read transaction only with the first query.
	var tables int
	if err := tx.QueryRowContext(ctx, `SELECT count(*) FROM sqlite_master`).Scan(&tables); err != nil {
		return fail(err)
	}
	if err := conn.Raw(func(c any) error { return runBackup(ctx, c, dstDSN) }); err != nil {
		return fail(err)
	}
	return nil
}

// runBackup copies the database of a driver connection to dstDSN with SQLite's backup API.
func runBackup(ctx context.Context, conn any, dstDSN string) error {
	c, ok := conn.(interface {
		NewBackup(dst string) (*sqlite.Backup, error)
	})
	if !ok {
		return errors.New("the SQLite driver cannot copy a database")
	}
	copying, err := c.NewBackup(dstDSN)
	if err != nil {
		return err
	}
	for more := true; more && err == nil; {
		if err = ctx.Err(); err == nil {
			more, err = copying.Step(snapshotPages)
		}
	}
	return errors.Join(err, copying.Finish())
}
