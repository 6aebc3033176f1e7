package k3s

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/util/durable"
)

// Write carries a plan out below root, and keeps a copy of each old file beside it. It returns the names of those
// copies by the paths.
func (p Plan) Write(root string) (kept map[string]string, err error) {
	for path, to := range p.Links {
		full := filepath.Join(root, path)
		if err := os.MkdirAll(filepath.Dir(full), 0o755); err != nil {
			return nil, err
		}
		if target, err := os.Readlink(full); err == nil && target == to {
			continue
		}
		if err := os.Symlink(to, full); err != nil {
			return nil, err
		}
	}
	kept = map[string]string{}
	for _, path := range p.Paths() {
		if kept[path], err = replace(filepath.Join(root, path), p.Files[path]); err != nil {
			return kept, err
		}
	}
	return kept, nil
}

func replace(path string, text []byte) (kept string, err error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return "", err
	}
	old, err := os.ReadFile(path)
	switch {
	case err == nil:
		kept = path + ".before-relevo"
		for i := 2; ; i++ {
			if err = durable.New(kept, old, 0o600); !errors.Is(err, fs.ErrExist) {
				break
			}
			kept = fmt.Sprintf("%s.before-relevo-%d", path, i)
		}
		if err != nil {
			return "", err
		}
		kept = filepath.Base(kept)
	case !errors.Is(err, fs.ErrNotExist):
		return "", err
	}
	mode := fs.FileMode(0o600) // it may hold a token
	if strings.Contains(path, "/systemd/") && (strings.HasSuffix(path, ".service") || strings.HasSuffix(path, ".conf")) {
		mode = 0o644 // a unit or its drop-in, which systemd shows to all
	}
	return kept, durable.Replace(path, text, mode)
}
