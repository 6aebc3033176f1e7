package k3s

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestRoundImageTimes(t *testing.T) {
	for marker, want := range map[string]time.Time{".cache.json": time.Unix(1e9, 0), "no-cache": time.Unix(1e9, 9e8)} {
		dataDir := host(t, map[string]string{"disk/own/a.tar": "", "disk/" + marker: "", "agent/other": ""})
		archive := filepath.Join(dataDir, "disk/own/a.tar")
		err := errors.Join(os.Symlink("../disk", ImagesDir(dataDir)), os.Chtimes(archive, time.Time{}, time.Unix(1e9, 9e8)), RoundImageTimes(dataDir))
		if err != nil {
			t.Fatal(err)
		}
		info, err := os.Stat(archive)
		if err != nil {
			t.Fatal(err)
		}
		if !info.ModTime().Equal(want) {
			t.Errorf("with %s the archive is of %v, want %v", marker, info.ModTime(), want)
		}
	}
}
