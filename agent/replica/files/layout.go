package files

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// LayOut writes the mirrored identity below another directory, which it creates: /etc/x becomes
// <under>/etc/x. The files belong to this process (0600, directories 0700) and have the
// modification time that Install gives them. They are for looking at and for rehearsals.
func LayOut(dir string, roots []string, under string) error {
	man, err := load(dir, roots)
	if err != nil {
		return fmt.Errorf("lay out the identity: %w", err)
	}
	if err := os.MkdirAll(under, 0o700); err != nil {
		return fmt.Errorf("lay out the identity: %w", err)
	}
	r, err := os.OpenRoot(under)
	if err != nil {
		return fmt.Errorf("lay out the identity: %w", err)
	}
	defer r.Close()
	for i := range man.Entries {
		e := &man.Entries[i]
		rel := filepath.Clean(e.Path)[1:]
		parent := filepath.Dir(rel)
		if e.Kind == kindDir {
			parent = rel
		}
		err := r.MkdirAll(parent, 0o700)
		switch {
		case err != nil:
		case e.Kind == kindLink && filepath.IsAbs(e.Target): // it would lead to this host's own files
			err = r.Symlink(filepath.Join(under, filepath.Clean(e.Target)), rel)
		case e.Kind == kindLink:
			err = r.Symlink(e.Target, rel)
		case e.Kind == kindFile:
			var data []byte
			if data, err = os.ReadFile(blob(dir, e.SHA256)); err == nil {
				err = errors.Join(r.WriteFile(rel, data, 0o600), r.Chtimes(rel, time.Time{}, epoch))
			}
		}
		if err != nil {
			return fmt.Errorf("lay out the identity: %s: %w", e.Path, err)
		}
	}
	return nil
}
