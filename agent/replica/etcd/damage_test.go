package etcd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/replica/revlog"
)

// TestCopyIsDamaged cuts and changes a copy. It must be recognised as unusable, or be whole.
func TestCopyIsDamaged(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "etcd.db")
	c, err := OpenCopy(path)
	if err != nil {
		t.Fatal(err)
	}
	var rows []revlog.Row
	for i := range int64(2000) {
		rows = append(rows, revlog.Row{ID: i + 2, Name: fmt.Sprintf("/registry/k%d", i), CreateRevision: nullIfZero(i + 2), PrevRevision: nullIfZero(1), Value: []byte(strings.Repeat("x", 100))})
	}
	if err := errors.Join(c.Apply(t.Context(), rows), c.Commit(t.Context())); err != nil {
		t.Fatal(err)
	}
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range []int{0, 1, 4096, len(whole) / 8, len(whole) / 2} {
		if err := os.WriteFile(path, whole[:n], 0o600); err != nil {
			t.Fatal(err)
		}
		c, err := OpenCopy(path)
		if err == nil {
			err = c.Check(t.Context())
		}
		if !IsUnusable(err) {
			t.Errorf("cut to %d of %d bytes: %v", n, len(whole), err)
		}
	}
}

// TestCopyLosesItsLastCommit: bbolt would go on from the commit before, and leave a hole in the revisions.
func TestCopyLosesItsLastCommit(t *testing.T) {
	c, err := OpenCopy(filepath.Join(t.TempDir(), "etcd.db"))
	if err != nil {
		t.Fatal(err)
	}
	commit := func(id int64) error {
		return errors.Join(c.Apply(t.Context(), []revlog.Row{{ID: id, Name: "a"}}), c.Commit(t.Context()))
	}
	if err := commit(2); err != nil {
		t.Fatal(err)
	}
	data, _ := os.ReadFile(c.path)
	clear(data[c.txID%2*os.Getpagesize():][:os.Getpagesize()])
	if err := errors.Join(os.WriteFile(c.path, data, 0o600), commit(3)); !IsUnusable(err) {
		t.Error(err)
	}
}

func TestRepairNotes(t *testing.T) {
	dir := t.TempDir()
	_, err := OpenCopy(Database(dir))
	err = errors.Join(err, WriteNotes(dir, revlog.Notes{Term: 7}), os.Truncate(notesFile(dir), 0), RepairNotes(dir))
	if n, _ := ReadNotesFile(dir); err != nil || n.Term != 7 {
		t.Errorf("%+v, %v", n, err)
	}
}

// FuzzEntry reads any bytes as an entry. What it takes for one, it must write the same way.
func FuzzEntry(f *testing.F) {
	for _, r := range []revlog.Row{
		{ID: 7, Name: "/registry/a", CreateRevision: nullIfZero(3), PrevRevision: nullIfZero(2), Lease: nullIfZero(-9), Value: []byte("x")},
		deletionRow(8, "/registry/a"), {},
	} {
		k, v := encodeEntry(&r, 1)
		f.Add(k, v)
	}
	f.Fuzz(func(t *testing.T, k, v []byte) {
		row, sub, err := parseEntry(k, v, true)
		if err != nil {
			return
		}
		k, v = encodeEntry(&row, sub)
		again, subAgain, err := parseEntry(k, v, true)
		if err != nil || subAgain != sub || again.Sum() != row.Sum() {
			t.Fatalf("%+v became %+v, %v", row, again, err)
		}
	})
}
