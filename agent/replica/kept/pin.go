package kept

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/util/durable"
)

const (
	pinSuffix  = "-pin"
	maxPinNote = 8 << 10
)

// Pin keeps [Prune] from removing a datastore, and stores a note beside it. It does nothing if the datastore is already
// pinned, or is not one that was set aside.
func Pin(path string, note []byte) error {
	if !strings.Contains(filepath.Base(path), infix) || isPinned(path) {
		return nil
	}
	return durable.Replace(path+pinSuffix, note, 0o600)
}

// Unpin undoes [Pin], so that [Prune] may remove the datastore again.
func Unpin(path string) error {
	if !isPinned(path) {
		return nil
	}
	return os.Remove(path + pinSuffix)
}

// PinNote returns the note that [Pin] stored, or nil if there is none or it cannot be read.
func PinNote(path string) []byte {
	note, _ := durable.ReadBounded(path+pinSuffix, maxPinNote)
	return note
}

// isPinned reports whether [Pin] protects a datastore from removal. If that cannot be determined, it reports true, so
// that the datastore stays.
func isPinned(path string) bool {
	_, err := os.Lstat(path + pinSuffix)
	return !errors.Is(err, os.ErrNotExist)
}
