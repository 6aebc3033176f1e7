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

func export(man *Manifest, read func(*Entry) ([]byte, error)) (x Export, err error) {
	x.Files = map[string][]byte{}
	for i := range man.Entries {
		if e := &man.Entries[i]; e.Kind == kindFile {
			if x.Files[e.Path], err = read(e); err != nil {
				return Export{}, fmt.Errorf("read %s of the identity: %w", e.Path, err)
			}
		}
	}
	x.Manifest, err = json.MarshalIndent(Manifest{Version: man.Version, Digest: man.Digest, Entries: man.Entries, More: man.More, Aliases: man.Aliases}, "", " ")
	return x, err
}

// ExportMirror returns the identity that is mirrored in dir.
func ExportMirror(dir string, roots []string) (Export, error) {
	man, err := load(dir, roots)
	if err != nil {
		return Export{}, err
	}
	return export(man, func(e *Entry) ([]byte, error) { return os.ReadFile(blob(dir, e.SHA256)) })
}

// Export returns the identity that is in place on this host.
func (s *Scanner) Export() (Export, error) {
	man, err := s.Manifest()
	if err != nil {
		return Export{}, err
	}
	return export(man, func(e *Entry) ([]byte, error) {
		data, err := durable.ReadBounded(s.spec.where(e.Path), maxFile)
		if err == nil && sumOf(data) != e.SHA256 {
			err = errChanged
		}
		return data, err
	})
}

// Import makes x the identity that is mirrored in dir. It checks x as one that a master sends.
func Import(ctx context.Context, dir string, spec Spec, x Export) error {
	m := NewMirror(dir, spec)
	m.imports = true
	return m.Update(ctx, func(_ context.Context, e *Entry) (io.ReadCloser, error) {
		data, ok := x.Manifest, true
		if e != nil {
			data, ok = x.Files[e.Path]
		}
		if !ok {
			return nil, fs.ErrNotExist
		}
		return io.NopCloser(bytes.NewReader(data)), nil
	})
}

// With returns the identity with other contents for some of its files.
func (x Export) With(contents map[string][]byte) (Export, error) {
	if len(contents) == 0 {
		return x, nil
	}
	var man Manifest
	err := json.Unmarshal(x.Manifest, &man)
	if err != nil {
		return Export{}, fmt.Errorf("read the identity's manifest: %w", err)
	}
	all := maps.Clone(x.Files)
	for i := range man.Entries {
		e := &man.Entries[i]
		if data, changed := contents[e.Path]; changed {
			all[e.Path], e.Size, e.SHA256 = data, int64(len(data)), sumOf(data)
		}
	}
	man.Digest, err = digest(man.Entries)
	if err != nil {
		return Export{}, err
	}
	return export(&man, func(e *Entry) ([]byte, error) { return all[e.Path], nil })
}
