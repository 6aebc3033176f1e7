package etcd

import (
	"os"
	"path/filepath"
	"testing"
)

// TestInstallAfterCut: a power cut before the rename leaves the replica and empty directories. The promotion goes on
// from there, in the same term or the next, and sets nothing aside.
func TestInstallAfterCut(t *testing.T) {
	for _, nextTerm := range []bool{false, true} {
		dir := t.TempDir()
		replica := filepath.Join(t.TempDir(), "etcd.db")
		if _, err := OpenCopy(replica); err != nil {
			t.Fatal(err)
		}
		if err := os.MkdirAll(filepath.Dir(Database(dir)), 0o700); err != nil {
			t.Fatal(err)
		}
		if nextTerm {
			if aside, err := Aside(dir, 2); aside != "" || err != nil {
				t.Errorf("set aside %q: %v", aside, err)
			}
		}
		if err := Install(t.Context(), replica, dir, 2); err != nil {
			t.Fatal(err)
		}
		if notes, err := ReadNotes(dir); err != nil || notes.Installed != 2 {
			t.Errorf("%+v, %v", notes, err)
		}
	}
}
