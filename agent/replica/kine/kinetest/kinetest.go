// Package kinetest gives tests a kine: a Writer that writes SQLite databases the way kine does,
// and a Server that runs the real program, with a Client for it. It touches only the files and
// the loopback address of the test.
package kinetest

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"net/url"
	"strings"
	"testing"

	_ "modernc.org/sqlite" // the driver
)

const ddl = `CREATE TABLE IF NOT EXISTS kine (
	id INTEGER PRIMARY KEY AUTOINCREMENT, name %s, created INTEGER, deleted INTEGER, create_revision INTEGER,
	prev_revision INTEGER, lease INTEGER, value BLOB, old_value BLOB);
CREATE INDEX IF NOT EXISTS kine_name_index ON kine (name);
CREATE INDEX IF NOT EXISTS kine_name_id_index ON kine (name,id);
CREATE INDEX IF NOT EXISTS kine_id_deleted_index ON kine (id,deleted);
CREATE INDEX IF NOT EXISTS kine_prev_revision_index ON kine (prev_revision);
CREATE UNIQUE INDEX IF NOT EXISTS kine_name_prev_revision_uindex ON kine (name, prev_revision);`

// ddlNew creates the index that kine has had since 0.14.13.
const ddlNew = `CREATE INDEX IF NOT EXISTS kine_id_compact_rev_key_with_prev_revision_index ON kine(id, name, prev_revision) WHERE name != 'compact_rev_key' AND prev_revision != 0`

// Writer imitates the writes of kine. Only one goroutine may use it.
type Writer struct {
	T    testing.TB
	DB   *sql.DB
	Path string

	oldKine        bool             // write like kine 0.11
	newestRevision map[string]int64 // newest revision of each key
	deleted        map[string]bool  // keys whose newest row is a tombstone
}

// New opens or creates the database, and continues with what is in it. With oldKine it writes like kine 0.11
// (compaction from the beginning, 0 for the create_revision of a create), otherwise like 0.17.
func New(t testing.TB, path string, oldKine bool) *Writer {
	t.Helper()
	db, err := sql.Open("sqlite", "file://"+(&url.URL{Path: path}).EscapedPath()+"?_txlock=immediate&_pragma=busy_timeout(30000)&_pragma=journal_mode(WAL)&_pragma=synchronous(OFF)")
	if err != nil {
		t.Fatal(err)
	}
	db.SetMaxOpenConns(1)
	t.Cleanup(func() { db.Close() })
	w := &Writer{
		T:              t,
		DB:             db,
		Path:           path,
		oldKine:        oldKine,
		newestRevision: map[string]int64{},
		deleted:        map[string]bool{},
	}
	if oldKine {
		w.Exec(fmt.Sprintf(ddl, "INTEGER"))
	} else {
		w.Exec(fmt.Sprintf(ddl, "TEXT"))
		w.Exec(ddlNew)
	}
	if w.Head() == 0 {
		w.insertRow("compact_rev_key", 1, 0, 0, []byte{})
		w.Put("/registry/health", `{"health":"true"}`)
		return w
	}
	rows, err := db.Query(`SELECT name, max(id), coalesce(deleted,0) FROM kine WHERE name NOT LIKE 'gap-%' GROUP BY name`)
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	for rows.Next() {
		var name string
		var id int64
		var dead bool
		if err := rows.Scan(&name, &id, &dead); err != nil {
			t.Fatal(err)
		}
		w.newestRevision[name] = id
		w.deleted[name] = dead
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
	return w
}

// Exec runs any other SQL.
func (w *Writer) Exec(q string, args ...any) sql.Result {
	w.T.Helper()
	res, err := w.DB.Exec(q, args...)
	if err != nil {
		w.T.Fatalf("%s: %v", q, err)
	}
	return res
}

// Int returns the result of a query for one number.
func (w *Writer) Int(q string, args ...any) (n int64) {
	w.T.Helper()
	if err := w.DB.QueryRow(q, args...).Scan(&n); err != nil {
		w.T.Fatalf("%s: %v", q, err)
	}
	return n
}

// Head returns the newest revision.
func (w *Writer) Head() int64 {
	w.T.Helper()
	return w.Int(`SELECT coalesce(max(id),0) FROM kine`)
}

// insertRow appends a row as kine does, and returns its revision. create_revision and old_value come from the row
// prev.
func (w *Writer) insertRow(key string, created, deleted int, prev int64, value []byte) int64 {
	w.T.Helper()
	createRevision := `(SELECT coalesce(nullif(create_revision,0),id) FROM ikv)`
	if w.oldKine {
		createRevision = `coalesce(` + createRevision + `,0)`
	}
	id, err := w.Exec(`INSERT INTO kine(name, created, deleted, create_revision, prev_revision, lease, value, old_value)
		WITH ikv AS (SELECT id, create_revision, value FROM kine WHERE id=? AND deleted=0)
		SELECT ?, ?, ?, `+createRevision+`, ?, 0, ?, (SELECT value FROM ikv)`, prev, key, created, deleted, prev, value).LastInsertId()
	if err != nil {
		w.T.Fatal(err)
	}
	return id
}

// Put creates or updates a key and returns the revision.
func (w *Writer) Put(key, value string) int64 {
	w.T.Helper()
	prev, known := w.newestRevision[key]
	created := 0
	if !known || w.deleted[key] {
		created = 1
		// kine first tries prev_revision 0, which works again once the tombstone was compacted
		// away.
		if known && w.Int(`SELECT count(*) FROM kine WHERE name=?`, key) == 0 {
			prev = 0
		}
	}
	id := w.insertRow(key, created, 0, prev, []byte(value))
	w.newestRevision[key] = id
	w.deleted[key] = false
	return id
}

// Delete writes a tombstone, if the key exists.
func (w *Writer) Delete(key string) {
	w.T.Helper()
	if w.newestRevision[key] != 0 && !w.deleted[key] {
		w.newestRevision[key] = w.insertRow(key, 0, 1, w.newestRevision[key], nil)
		w.deleted[key] = true
	}
}

// Compact compacts up to a revision.
func (w *Writer) Compact(to int64) {
	w.T.Helper()
	tx, err := w.DB.Begin()
	if err != nil {
		w.T.Fatal(err)
	}
	defer tx.Rollback()
	var from int64
	if err := tx.QueryRow(`SELECT max(prev_revision) FROM kine WHERE name='compact_rev_key'`).Scan(&from); err != nil {
		w.T.Fatal(err)
	}
	if to <= from {
		return
	}
	if w.oldKine {
		from = 0
	}
	if _, err := tx.Exec(`UPDATE kine SET prev_revision=? WHERE name='compact_rev_key'`, to); err != nil {
		w.T.Fatal(err)
	}
	if _, err := tx.Exec(`DELETE FROM kine WHERE id IN (SELECT prev_revision FROM kine WHERE name != 'compact_rev_key' AND prev_revision != 0 AND id > ?1 AND id <= ?2
		UNION ALL SELECT id FROM kine WHERE deleted != 0 AND id > ?1 AND id <= ?2)`, from, to); err != nil {
		w.T.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		w.T.Fatal(err)
	}
}

// JumpAsRelease7 writes the stored data that release 7 left after a jump on a nearly full disk: the compaction mark
// is moved, and no row is deleted.
func (w *Writer) JumpAsRelease7(term uint64) {
	w.T.Helper()
	from := w.Head()
	to := from + 1_000_000
	w.Exec(`INSERT INTO kine(id, name, created, deleted, create_revision, prev_revision, lease) VALUES(?1, 'gap-' || ?1, 0, 1, 0, 0, 0)`, to)
	w.Exec(`UPDATE kine SET prev_revision = ? WHERE name = 'compact_rev_key'`, to-1)
	w.Exec(`CREATE TABLE IF NOT EXISTS relevo (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID`)
	w.Exec(`INSERT OR REPLACE INTO relevo VALUES('forks', ?), ('bumped', ?)`, fmt.Sprintf("%d:%d:%d", term, from, to), fmt.Sprint(term))
}

// Leftovers counts the rows at or below the compaction mark that kine's own compaction would have deleted: superseded
// versions and tombstones.
func Leftovers(t testing.TB, path string) int {
	t.Helper()
	return OldVersions(t, path) + countBelowMark(t, path, `deleted != 0 AND id IN (SELECT max(id) FROM below GROUP BY name)`)
}

// OldVersions counts the rows at or below the compaction mark that have a newer row of their key there. A compaction
// should have deleted them, and they can bring a deleted object back.
func OldVersions(t testing.TB, path string) int {
	t.Helper()
	return countBelowMark(t, path, `id NOT IN (SELECT max(id) FROM below GROUP BY name)`)
}

// countBelowMark counts the rows at or below the compaction mark that meet an SQL condition, which may refer to these
// rows as "below".
func countBelowMark(t testing.TB, path, condition string) (n int) {
	t.Helper()
	db := openReadOnly(t, path)
	defer db.Close()
	err := db.QueryRow(`WITH below AS (SELECT id, name, deleted FROM kine WHERE id <= (SELECT max(prev_revision) FROM kine WHERE name = 'compact_rev_key'))
		SELECT count(*) FROM below WHERE ` + condition).Scan(&n)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// Objects returns the revision and the key of each object that exists, one on each line, in the order of the keys.
func Objects(t testing.TB, path string) (objects string) {
	t.Helper()
	db := openReadOnly(t, path)
	defer db.Close()
	err := db.QueryRow(`SELECT group_concat(id || ' ' || name, char(10) ORDER BY name) FROM kine
		WHERE deleted = 0 AND id IN (SELECT max(id) FROM kine GROUP BY name)`).Scan(&objects)
	if err != nil {
		t.Fatal(err)
	}
	return objects
}

func openReadOnly(t testing.TB, path string) *sql.DB {
	t.Helper()
	db, err := sql.Open("sqlite", "file://"+(&url.URL{Path: path}).EscapedPath()+"?mode=ro&_pragma=busy_timeout(30000)")
	if err != nil {
		t.Fatal(err)
	}
	return db
}

// Churn makes n writes to a dozen keys, of which a fifth are deletions, and compacts nothing.
func (w *Writer) Churn(r *rand.Rand, n int) {
	w.T.Helper()
	w.Exec("BEGIN")
	for range n {
		key := fmt.Sprintf("/registry/configmaps/default/k%d", r.IntN(12))
		if r.IntN(5) == 0 && w.newestRevision[key] != 0 && !w.deleted[key] {
			w.Delete(key)
		} else {
			w.Put(key, strings.Repeat("x", r.IntN(300)))
		}
	}
	w.Exec("COMMIT")
}

// Random does n random things: mostly updates, some deletes and compactions, and ids that are
// skipped and filled later.
func (w *Writer) Random(r *rand.Rand, n int) {
	w.T.Helper()
	for range n {
		key := fmt.Sprintf("/registry/configmaps/default/k%d", r.IntN(12))
		switch x := r.IntN(100); {
		case x < 70:
			w.Put(key, strings.Repeat("x", r.IntN(300)))
		case x < 90:
			w.Delete(key)
		case x < 95:
			w.Compact(r.Int64N(w.Head() + 1))
		case x < 97:
			w.Exec(`UPDATE sqlite_sequence SET seq=seq+1 WHERE name='kine'`) // skip an id
		default:
			// Fill the newest missing id with a gap row, as kine does.
			id := w.Head()
			for id > 0 && w.Int(`SELECT count(*) FROM kine WHERE id=?`, id) > 0 {
				id--
			}
			if id > 0 {
				w.Exec(`INSERT INTO kine(id, name, created, deleted, create_revision, prev_revision, lease) VALUES(?,?,0,1,0,0,0)`, id, fmt.Sprintf("gap-%d", id))
			}
		}
	}
}

// Dump returns the whole table as text, with the storage class of every value.
func Dump(t testing.TB, path string) string {
	t.Helper()
	db := openReadOnly(t, path)
	defer db.Close()
	rows, err := db.Query(`SELECT id || '|' || name || '|' || quote(created) || quote(deleted) || '|' || quote(create_revision) || '|' || quote(prev_revision) || '|' ||
		quote(lease) || '|' || typeof(value) || quote(value) || '|' || typeof(old_value) || quote(old_value) FROM kine ORDER BY id`)
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	var b strings.Builder
	for rows.Next() {
		var s string
		if err := rows.Scan(&s); err != nil {
			t.Fatal(err)
		}
		b.WriteString(s + "\n")
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// Diff returns some of the lines in which two dumps differ, "" if they are equal. It ignores
// the rows that fill gaps: a copy that has passed the gap gets them only with the next
// compaction.
func Diff(got, want string) string {
	gotLines := map[string]bool{}
	wantLines := map[string]bool{}
	for line := range strings.Lines(got) {
		gotLines[line] = true
	}
	for line := range strings.Lines(want) {
		wantLines[line] = true
	}
	var out []string
	for label, sets := range map[string][2]map[string]bool{"too much: ": {gotLines, wantLines}, "missing: ": {wantLines, gotLines}} {
		for line := range sets[0] {
			if !sets[1][line] && !strings.Contains(line, "|gap-") && len(out) < 12 {
				out = append(out, label+line[:min(len(line)-1, 160)])
			}
		}
	}
	return strings.Join(out, "\n")
}
