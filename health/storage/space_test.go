package storage

import (
	"errors"
	"io/fs"
	"testing"
)

func TestSpace(t *testing.T) {
	dir := t.TempDir()
	if free, total, err := Space(dir); err != nil || total == 0 || free > total {
		t.Errorf("%d of %d bytes are free, %v", free, total, err)
	}
	if _, _, err := Space(dir + "/missing"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing directory: %v", err)
	}
}
