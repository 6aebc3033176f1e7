package readiness

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/host"
)

// TestInspectSpace: without room for a takeover a standby is not ready. If only kine could not rebuild its
// database, people are told.
func TestInspectSpace(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mount("small", dir, "tmpfs", 0, "size=60m"); err != nil {
		t.Skipf("SKIPPED: a small file system needs root: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	d := &host.Dataset{DataDir: dir, Path: filepath.Join(dir, "server/db/state.db"), Copy: filepath.Join(dir, "copy.db")} // its directory is still to be made
	if found := inspectSpace(t.Context(), d); len(found) > 0 {
		t.Errorf("without a copy there is nothing to judge: %+v", found)
	}
	for _, step := range []struct {
		file         string
		mib          int
		tell, blocks bool
	}{
		{"copy.db", 10, false, false}, // 50 MiB are free
		{"a", 10, true, false},        // 40
		{"b", 10, true, true},         // 30: less than kine's log needs
	} {
		if err := os.WriteFile(filepath.Join(dir, step.file), make([]byte, step.mib<<20), 0o600); err != nil {
			t.Fatal(err)
		}
		found := inspectSpace(t.Context(), d)
		if len(found) > 0 != step.tell || step.tell && (found[0].Blocks != step.blocks || found[0].Do != "make room there: 64 MiB free are enough") {
			t.Errorf("after %s: %+v", step.file, found)
		}
	}
	// The copy lies elsewhere: all of it has to fit, and is written once more.
	d.Copy = filepath.Join(t.TempDir(), "copy.db")
	if err := os.WriteFile(d.Copy, make([]byte, 10<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		file         string
		tell, blocks bool
	}{{"b", true, true}, {"a", true, false}, {"copy.db", false, false}} { // 40, 50 and 60 MiB
		if err := os.Remove(filepath.Join(dir, step.file)); err != nil {
			t.Fatal(err)
		}
		if found := inspectSpace(t.Context(), d); len(found) > 0 != step.tell || step.tell && found[0].Blocks != step.blocks {
			t.Errorf("without %s: %+v", step.file, found)
		}
	}
}

// TestInspectSpaceWithoutDirectory: a takeover would fail at its first step.
func TestInspectSpaceWithoutDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "k3s")
	d := &host.Dataset{DataDir: dir, Path: filepath.Join(dir, "server/db/state.db"), Copy: dir + ".db"}
	if err := os.WriteFile(d.Copy, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	found := inspectSpace(t.Context(), d)
	if len(found) != 1 || !found[0].Blocks || found[0].What != "the data directory "+dir+" is missing" {
		t.Errorf("found %+v", found)
	}
}
