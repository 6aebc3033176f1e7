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

// ErrSchema means that a database is not a kine database that this package knows.
var ErrSchema = errors.New("not a kine table that this version of relevo knows")

// ErrEmpty means that the file is a database without a kine table: kine has not started with it
// yet.
var ErrEmpty = errors.New("no kine table in it yet")

// knownColumns are the table's columns in their order. They are the same in every kine from 0.6 to
// 0.17, except for the declared type of name.
var knownColumns = []struct{ name, typ string }{
	{"id", "INTEGER"}, {"name", ""}, {"created", "INTEGER"}, {"deleted", "INTEGER"},
	{"create_revision", "INTEGER"}, {"prev_revision", "INTEGER"}, {"lease", "INTEGER"},
	{"value", "BLOB"}, {"old_value", "BLOB"},
}

// knownIndexes are the indexes that kine creates, by name. The last one came with kine 0.14.13.
var knownIndexes = map[string]string{
	"kine_name_index":                "CREATE INDEX IF NOT EXISTS kine_name_index ON kine (name)",
	"kine_name_id_index":             "CREATE INDEX IF NOT EXISTS kine_name_id_index ON kine (name,id)",
	"kine_id_deleted_index":          "CREATE INDEX IF NOT EXISTS kine_id_deleted_index ON kine (id,deleted)",
	"kine_prev_revision_index":       "CREATE INDEX IF NOT EXISTS kine_prev_revision_index ON kine (prev_revision)",
	"kine_name_prev_revision_uindex": "CREATE UNIQUE INDEX IF NOT EXISTS kine_name_prev_revision_uindex ON kine (name, prev_revision)",
	compactIndex:                     "CREATE INDEX IF NOT EXISTS " + compactIndex + " ON kine(id, name, prev_revision) WHERE name != 'compact_rev_key' AND prev_revision != 0",
}

const compactIndex = "kine_id_compact_rev_key_with_prev_revision_index"

// createTableStatement returns the statement that creates kine's table, without indexes.
func createTableStatement(s revlog.Schema) string {
	return `CREATE TABLE IF NOT EXISTS kine (id INTEGER PRIMARY KEY AUTOINCREMENT, name ` + s.NameType +
		`, created INTEGER, deleted INTEGER, create_revision INTEGER, prev_revision INTEGER, lease INTEGER, value BLOB, old_value BLOB)`
}

// querier has the common methods of *sql.DB, *sql.Conn and *sql.Tx.
type querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// readSchema recognises the layout; the error tells what does not match. It accepts a plain
// index that it does not know: such an index cannot change what a row means, and a newer kine
// creates its own at start. It refuses an unknown unique index, and any trigger.
func readSchema(ctx context.Context, q querier) (revlog.Schema, error) {
	var schema revlog.Schema
	var ddl sql.NullString
	err := q.QueryRowContext(ctx, `SELECT sql FROM sqlite_master WHERE type='table' AND name='kine'`).Scan(&ddl)
	if errors.Is(err, sql.ErrNoRows) {
		return schema, ErrEmpty
	}
	if err != nil {
		return schema, fmt.Errorf("read the table list: %w", err)
	}
	if !strings.Contains(strings.ToUpper(ddl.String), "AUTOINCREMENT") {
		return schema, fmt.Errorf("%w: its id is not AUTOINCREMENT, so revisions could be used twice", ErrSchema)
	}
	if err := readColumns(ctx, q, &schema); err != nil {
		return schema, err
	}
	rows, err := q.QueryContext(ctx, `SELECT m.type, m.name, coalesce(l."unique",0) FROM sqlite_master m
		LEFT JOIN pragma_index_list('kine') l ON l.name = m.name WHERE m.tbl_name='kine' AND m.type IN ('index','trigger')`)
	if err != nil {
		return schema, fmt.Errorf("read the index list: %w", err)
	}
	defer rows.Close()
	for rows.Next() {
		var typ, name string
		var unique bool
		if err := rows.Scan(&typ, &name, &unique); err != nil {
			return schema, fmt.Errorf("read the index list: %w", err)
		}
		switch {
		case typ == "trigger":
			return schema, fmt.Errorf("%w: it has a trigger %q", ErrSchema, name)
		case knownIndexes[name] != "":
			schema.Indexes = append(schema.Indexes, name)
		case unique:
			return schema, fmt.Errorf("%w: it has a unique index %q", ErrSchema, name)
		}
	}
	slices.Sort(schema.Indexes)
	return schema, rows.Err()
}

// readColumns returns ErrSchema unless the table has exactly kine's columns, and stores the type of the column name
// in schema.
func readColumns(ctx context.Context, q querier, schema *revlog.Schema) error {
	rows, err := q.QueryContext(ctx, `SELECT name, upper(type), pk FROM pragma_table_info('kine') ORDER BY cid`)
	if err != nil {
		return fmt.Errorf("read the columns: %w", err)
	}
	defer rows.Close()
	var got []string
	for i := 0; rows.Next(); i++ {
		var name, typ string
		var pk int
		if err := rows.Scan(&name, &typ, &pk); err != nil {
			return fmt.Errorf("read the columns: %w", err)
		}
		got = append(got, name+" "+typ)
		if i >= len(knownColumns) || name != knownColumns[i].name {
			continue // reported below, with all columns
		}
		isPrimaryKey := pk != 0 // only the first column, id, may be
		switch {
		case name == "name" && (typ == "TEXT" || typ == "INTEGER"):
			schema.NameType = typ
		case name == "name" || typ != knownColumns[i].typ || isPrimaryKey != (i == 0):
			return fmt.Errorf("%w: column %q has type %q", ErrSchema, name, typ)
		}
	}
	if err := rows.Err(); err != nil {
		return fmt.Errorf("read the columns: %w", err)
	}
	want := make([]string, len(knownColumns))
	for i, c := range knownColumns {
		want[i] = c.name
	}
	if len(got) != len(want) {
		return fmt.Errorf("%w: its columns are (%s), expected (%s)", ErrSchema, strings.Join(got, ", "), strings.Join(want, ", "))
	}
	for i := range want {
		if !strings.HasPrefix(got[i], want[i]+" ") {
			return fmt.Errorf("%w: its columns are (%s), expected (%s)", ErrSchema, strings.Join(got, ", "), strings.Join(want, ", "))
		}
	}
	return nil
}
