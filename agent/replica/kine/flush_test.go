package kine

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

// TestFlushAfterEarlierAgent: the marker makes a new Flusher write the WAL again, which changes no byte, and refuse a WAL
// that has lost a page.
func TestFlushAfterEarlierAgent(t *testing.T) {
	for _, lostPage := range []bool{false, true} {
		dir := t.TempDir()
		w := kinetest.New(t, filepath.Join(dir, "state.db"), false)
		w.Put("/registry/a", "1")
		f := &Flusher{Path: w.Path, Marker: filepath.Join(dir, "marker")}
		defer f.Close()
		wal, err := os.ReadFile(w.Path + "-wal")
		if lostPage {
			copy(wal[len(wal)-100:], bytes.Repeat([]byte{0xee}, 100))
			err = errors.Join(err, os.WriteFile(w.Path+"-wal", wal, 0o600))
		}
		if err = errors.Join(err, os.WriteFile(f.Marker, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if err := f.Flush(t.Context()); errors.Is(err, errWALLost) != lostPage || (err != nil) != lostPage {
				t.Errorf("a page is lost: %v, and the flush returns %v", lostPage, err)
			}
		}
		if _, err := os.Stat(f.Marker); (err == nil) != lostPage {
			t.Errorf("a page is lost: %v, and the marker: %v", lostPage, err)
		}
		if after, err := os.ReadFile(w.Path + "-wal"); err != nil || !bytes.Equal(after, wal) {
			t.Errorf("the WAL has changed (%v)", err)
		}
	}
}
