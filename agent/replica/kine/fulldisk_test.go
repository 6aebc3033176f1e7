//go:build e2e

package kine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/health/storage"
)

// TestJumpOnFullDisk leaves a jump a fraction of the room that its backlog takes. With too little it may fail, and
// has to succeed once there is room.
func TestJumpOnFullDisk(t *testing.T) {
	for _, freeKiB := range []uint64{0, 48, 96, 256, 2048} {
		t.Run(fmt.Sprint(freeKiB, " KiB"), func(t *testing.T) {
			dir := t.TempDir()
			noError(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=16m"))
			t.Cleanup(func() { noError(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
			w := withBacklog(t, dir, 5000)
			objects := kinetest.Objects(t, w.Path)
			noError(t, w.DB.Close())
			free, _, err := storage.Space(dir)
			noError(t, err)
			filler := filepath.Join(dir, "filler")
			noError(t, os.WriteFile(filler, make([]byte, free-freeKiB<<10), 0o600))

			b, err := BumpAfterPowerCut(t.Context(), w.Path, 1, "later")
			t.Logf("%+v, %v", b, err)
			if freeKiB >= 256 {
				noError(t, errors.Join(err, b.Uncompacted))
			}
			noError(t, os.Remove(filler))
			checkClean(t, w.Path, objects)
			_, err = BumpAfterPowerCut(t.Context(), w.Path, 1, "later")
			noError(t, err)
			checkClean(t, w.Path, objects)
		})
	}
}
