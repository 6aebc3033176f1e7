package bugreport

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"relevo.dev/relevo/agent/util/durable"
)

// Extension ends the name of an archive.
const Extension = ".tar.gz"

// Owner is the user who gets an archive. An ID of -1 stays that of this process.
type Owner struct{ UID, GID int }

// Save writes the files as a new archive that only its owner can read.
func Save(ctx context.Context, path string, owner Owner, files []File) error {
	_, err := withLimit(ctx, saveLimit, func(context.Context) (struct{}, error) {
		archive, err := pack(strings.TrimSuffix(filepath.Base(path), Extension), files)
		if err == nil {
			err = create(path, owner, archive)
		}
		return struct{}{}, err
	})
	switch {
	case errors.Is(err, fs.ErrExist):
		return fmt.Errorf("save the report: %w; run the command again, which chooses another name", err)
	case errors.Is(err, errTimeLimit):
		return fmt.Errorf("save the report: %w, so the disk may hang, and %s may appear later without content; `sudo relevo bugreport /run` needs no disk", err, path)
	case err != nil:
		return fmt.Errorf("save the report: %w; name another directory: `sudo relevo bugreport /run` needs no disk, and keeps the report until the next boot", err)
	}
	return nil
}

// pack returns an archive that has the files in one directory.
func pack(directory string, files []File) ([]byte, error) {
	var archive bytes.Buffer
	compressor := gzip.NewWriter(&archive)
	writer := tar.NewWriter(compressor)
	for _, file := range files {
		if file.Text == "" {
			continue
		}
		header := tar.Header{Name: directory + "/" + file.Name, Mode: 0o600, Size: int64(len(file.Text)), ModTime: time.Now().Truncate(time.Second)}
		if err := writer.WriteHeader(&header); err != nil {
			return nil, err
		}
		if _, err := writer.Write([]byte(file.Text)); err != nil {
			return nil, err
		}
	}
	err := errors.Join(writer.Close(), compressor.Close())
	return archive.Bytes(), err
}

// create writes a new file, or leaves none. Root runs it in directories that others can write to, so it refuses any
// existing name, even that of a dangling link, and sets the owner through the descriptor.
func create(path string, owner Owner, content []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	_ = file.Chown(owner.UID, owner.GID) // FAT, as on a USB stick, has no owners.
	_, err = file.Write(content)
	if err == nil {
		err = errors.Join(file.Sync(), durable.SyncDir(filepath.Dir(path)))
	}
	if err != nil {
		_ = os.Remove(path) // A disk that refuses the write may refuse this too.
	}
	return err
}
