package kine

import (
	"context"
	"database/sql"
	"fmt"
	"io"

	"relevo.dev/relevo/agent/replica/revlog"
)

// ReadPages calls use with a consistent image of a database file, even while another program writes to it. It writes
// nothing. Use it only on a replica: the WAL cannot be emptied until it returns, and kine would stop its writers
// while it waits for that. When ctx ends, the database is closed at once, however long use takes to notice.
func ReadPages(ctx context.Context, path string, use func(revlog.Image) error) error {
	fail := func(err error) error { return fmt.Errorf("read %s: %w", path, err) }
	db, err := openReadOnly(ctx, path)
	if err != nil {
		return fail(err)
	}
	defer db.Close()
	defer context.AfterFunc(ctx, func() { db.Close() })()
	tx, err := db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
	if err != nil {
		return fail(err)
	}
	defer tx.Rollback()
	var image revlog.Image
	if image.Position, err = readPosition(ctx, tx); err != nil {
		return fail(err)
	}
	if err := tx.QueryRowContext(ctx, `SELECT page_count * page_size FROM pragma_page_count, pragma_page_size`).Scan(&image.Size); err != nil {
		return fail(err)
	}
	image.Keys, _ = liveKeys(ctx, tx) // the image is useful even without the keys
	rows, err := tx.QueryContext(ctx, `SELECT data FROM sqlite_dbpage ORDER BY pgno`)
	if err != nil {
		return fail(err)
	}
	defer rows.Close()
	image.File = &pageReader{ctx: ctx, rows: rows}
	return use(image)
}

// liveKeys lists the keys of the objects that exist: those whose newest row is not a tombstone.
func liveKeys(ctx context.Context, tx *sql.Tx) ([]string, error) {
	rows, err := tx.QueryContext(ctx, `SELECT name FROM kine WHERE id IN (SELECT MAX(id) FROM kine GROUP BY name) AND deleted = 0`)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var keys []string
	for rows.Next() {
		var key string
		if err := rows.Scan(&key); err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	if err := rows.Err(); err != nil {
		return nil, err
	}
	return keys, nil
}

// pageReader is an io.Reader for the pages that a query of sqlite_dbpage returns.
type pageReader struct {
	ctx    context.Context
	rows   *sql.Rows
	unread []byte // the rest of the current page
}

// Read fills b with the next bytes of the database file, taking one page from each row of the query.
func (p *pageReader) Read(b []byte) (n int, err error) {
	// database/sql closes the rows from another goroutine, so they may outlast the context.
	if err := context.Cause(p.ctx); err != nil {
		return 0, err
	}
	for n < len(b) {
		if len(p.unread) == 0 {
			if !p.rows.Next() {
				if err := p.rows.Err(); err != nil {
					return n, err
				}
				return n, io.EOF
			}
			if err := p.rows.Scan(&p.unread); err != nil { // RawBytes would keep the rows from closing
				return n, err
			}
		}
		copied := copy(b[n:], p.unread)
		n += copied
		p.unread = p.unread[copied:]
	}
	return n, nil
}
