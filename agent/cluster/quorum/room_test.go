package quorum

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// TestSparesAreReused: a write needs no new file, and nothing of what a spare had comes back. The tests with the tag
// e2e have disks that are really full.
func TestSparesAreReused(t *testing.T) {
	dir := t.TempDir()
	filled(t, dir, 20)
	for _, spare := range []string{ballotSpare, journalSpare} {
		if err := os.WriteFile(filepath.Join(dir, spare), bytes.Repeat([]byte("x"), 2000), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for last := uint64(19); last > 15; last-- {
		s := reopen(t, dir)
		expect(t, s, 1, last+1)
		before := map[string]os.FileInfo{}
		before[ballotSpare], _ = os.Stat(filepath.Join(dir, ballotFile))
		before[journalSpare], _ = os.Stat(filepath.Join(dir, journalFile))
		if err := errors.Join(s.logs.DeleteRange(last+1, last+1), s.Close()); err != nil {
			t.Fatal(err)
		}
		for spare, replaced := range before {
			if now, err := os.Stat(filepath.Join(dir, spare)); err != nil || !os.SameFile(now, replaced) {
				t.Errorf("%s is not the file that was replaced: %v", spare, err)
			}
		}
	}
}
