package files

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"testing"
)

// TestReaderOutlastsUpdate: a file changes on the master while a rehearsal or a backup reads the copy.
func TestReaderOutlastsUpdate(t *testing.T) {
	w := newWorld(t)
	w.update()
	var read []string
	w.check(ForEachFile(w.mirror.dir, w.mirror.spec.Roots, maxPEM, func(_ string, data []byte) error {
		if read = append(read, string(data)); len(read) == 1 {
			w.put("tokens.csv", "another token", 0o640)
			w.update()
		}
		return nil
	}))
	if !slices.Contains(read, "token") {
		t.Errorf("the reader got %q", read)
	}
	w.check(w.mirror.Expire())
	if _, err := os.Stat(blobPath(w.mirror.dir, fmt.Sprintf("%x", sha256.Sum256([]byte("token"))))); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the former token is still stored: %v", err)
	}
}
