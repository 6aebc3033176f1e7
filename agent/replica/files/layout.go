package files

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// LayOut writes the standby's copy of the identity in dir as ordinary files below the directory under, which it
// creates: /etc/x becomes <under>/etc/x. The files belong to this process (mode 0600, directories 0700) and are dated
// 1970, see oldestModTime. They are meant for inspection and for rehearsals.
func LayOut(dir string, roots []string, under string) error {
	defer pin(dir)()
	man, err := loadVerified(dir, roots)
	if err != nil {
		return fmt.Errorf("lay out the identity: %w", err)
	}
	if err := os.MkdirAll(under, 0o700); err != nil {
		return fmt.Errorf("lay out the identity: %w", err)
	}
	root, err := os.OpenRoot(under)
	if err != nil {
		return fmt.Errorf("lay out the identity: %w", err)
	}
	defer root.Close()
	for i := range man.Entries {
		e := &man.Entries[i]
		rel := filepath.Clean(e.Path)[1:]
		parent := filepath.Dir(rel)
		if e.Kind == kindDir {
			parent = rel
		}
		err := root.MkdirAll(parent, 0o700)
		switch {
		case err != nil:
		case e.Kind == kindLink && filepath.IsAbs(e.Target): // unchanged, the link would lead to this host's own files
			err = root.Symlink(filepath.Join(under, filepath.Clean(e.Target)), rel)
		case e.Kind == kindLink:
			err = root.Symlink(e.Target, rel)
		case e.Kind == kindFile:
			var data []byte
			if data, err = os.ReadFile(blobPath(dir, e.SHA256)); err == nil {
				err = errors.Join(root.WriteFile(rel, data, 0o600), root.Chtimes(rel, time.Time{}, oldestModTime))
			}
		}
		if err != nil {
			return fmt.Errorf("lay out the identity: %s: %w", e.Path, err)
		}
	}
	return nil
}
