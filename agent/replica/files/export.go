package files

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"

	"relevo.dev/relevo/agent/util/durable"
)

// Export holds a whole identity in memory.
type Export struct {
	Manifest []byte            // as JSON
	Files    map[string][]byte // by path
}

// export returns the identity that man lists, with the content of each file from read. It leaves out man.Kept, the
// files that the master no longer has and that a standby keeps for a while.
func export(man *Manifest, read func(*Entry) ([]byte, error)) (result Export, err error) {
	result.Files = map[string][]byte{}
	for i := range man.Entries {
		if e := &man.Entries[i]; e.Kind == kindFile {
			if result.Files[e.Path], err = read(e); err != nil {
				return Export{}, fmt.Errorf("read %s of the identity: %w", e.Path, err)
			}
		}
	}
	result.Manifest, err = json.MarshalIndent(Manifest{
		Version: man.Version,
		Digest:  man.Digest,
		Entries: man.Entries,
		More:    man.More,
		Aliases: man.Aliases,
	}, "", " ")
	return result, err
}

// ExportMirror reads a standby's copy of the identity from dir into memory, after verifying its checksums.
func ExportMirror(dir string, roots []string) (Export, error) {
	defer pin(dir)()
	man, err := loadVerified(dir, roots)
	if err != nil {
		return Export{}, err
	}
	return export(man, func(e *Entry) ([]byte, error) { return os.ReadFile(blobPath(dir, e.SHA256)) })
}

// Export reads the identity that is in place on this host into memory. It fails if a file has changed since it was
// listed.
func (s *Scanner) Export() (Export, error) {
	man, err := s.Manifest()
	if err != nil {
		return Export{}, err
	}
	return export(man, func(e *Entry) ([]byte, error) {
		data, err := durable.ReadBounded(s.spec.currentPath(e.Path), maxFile)
		if err == nil && sumOf(data) != e.SHA256 {
			err = errChanged
		}
		return data, err
	})
}

// Import stores an exported identity, as found in a backup, in dir as a standby's copy of the identity (a Mirror). It
// validates the identity like one that a master sends, except that it accepts damaged files: the backup may be all that
// is left.
func Import(ctx context.Context, dir string, spec Spec, identity Export) error {
	mirror := NewMirror(dir, spec)
	mirror.fromBackup = true
	// Update asks for the manifest with a nil entry, and then for each file with its entry.
	return mirror.Update(ctx, func(_ context.Context, entry *Entry) (io.ReadCloser, error) {
		data := identity.Manifest
		ok := true
		if entry != nil {
			data, ok = identity.Files[entry.Path]
		}
		if !ok {
			return nil, fs.ErrNotExist
		}
		return io.NopCloser(bytes.NewReader(data)), nil
	})
}

// WithContents returns a copy of the identity in which the files that contents names have new content. The manifest's
// sizes, checksums and digest are updated to match.
func (x Export) WithContents(contents map[string][]byte) (Export, error) {
	if len(contents) == 0 {
		return x, nil
	}
	var man Manifest
	err := json.Unmarshal(x.Manifest, &man)
	if err != nil {
		return Export{}, fmt.Errorf("read the identity's manifest: %w", err)
	}
	files := maps.Clone(x.Files)
	for i := range man.Entries {
		e := &man.Entries[i]
		if data, changed := contents[e.Path]; changed {
			files[e.Path] = data
			e.Size = int64(len(data))
			e.SHA256 = sumOf(data)
		}
	}
	man.Digest, err = digest(man.Entries)
	if err != nil {
		return Export{}, err
	}
	return export(&man, func(e *Entry) ([]byte, error) { return files[e.Path], nil })
}
