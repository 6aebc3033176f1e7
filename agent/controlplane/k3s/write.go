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

// Write creates the links and files of a plan below root, and keeps a copy of each replaced file beside it. It returns
// the base name of each copy, by the path of the file; "" = there is none.
func (p Plan) Write(root string) (copies map[string]string, err error) {
	for path, wantTarget := range p.Links {
		full := filepath.Join(root, path)
		if err := os.MkdirAll(filepath.Dir(full), 0o755); err != nil {
			return nil, err
		}
		if target, err := os.Readlink(full); err == nil && target == wantTarget {
			continue
		}
		if err := os.Symlink(wantTarget, full); err != nil {
			return nil, err
		}
	}
	copies = map[string]string{}
	for _, path := range p.Paths() {
		if path == p.envFile {
			err = durable.Replace(filepath.Join(root, path), p.Files[path], 0o600)
		} else {
			copies[path], err = replaceKeepingCopy(filepath.Join(root, path), p.Files[path])
		}
		if err != nil {
			return copies, err
		}
	}
	return copies, nil
}

// replaceKeepingCopy writes a file atomically. If the file exists, it is first copied to PATH.before-relevo, with a
// number if that name is taken, and the base name of the copy is returned.
func replaceKeepingCopy(path string, text []byte) (copyName string, err error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return "", err
	}
	old, err := os.ReadFile(path)
	switch {
	case err == nil:
		copyName = path + ".before-relevo"
		for i := 2; ; i++ {
			if err = durable.New(copyName, old, 0o600); !errors.Is(err, fs.ErrExist) {
				break
			}
			copyName = fmt.Sprintf("%s.before-relevo-%d", path, i)
		}
		if err != nil {
			return "", err
		}
		copyName = filepath.Base(copyName)
	case !errors.Is(err, fs.ErrNotExist):
		return "", err
	}
	mode := fs.FileMode(0o600) // it may hold a token
	if strings.Contains(path, "/systemd/") && (strings.HasSuffix(path, ".service") || strings.HasSuffix(path, ".conf")) {
		mode = 0o644 // a unit or its drop-in, which systemd shows to all
	}
	return copyName, durable.Replace(path, text, mode)
}
