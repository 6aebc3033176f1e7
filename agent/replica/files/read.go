package files

import (
	"fmt"
	"os"
)

// ForEachFile calls visit for every file of at most limit bytes in the standby's copy of the identity in dir, with the
// file's path on the master, until visit returns an error. The error is fs.ErrNotExist if there is no copy.
func ForEachFile(dir string, roots []string, limit int64, visit func(path string, data []byte) error) error {
	defer pin(dir)()
	man, err := loadVerified(dir, roots)
	if err != nil {
		return err
	}
	for i := range man.Entries {
		e := &man.Entries[i]
		if e.Kind != kindFile || e.Size > limit {
			continue
		}
		data, err := os.ReadFile(blobPath(dir, e.SHA256))
		if err != nil {
			return fmt.Errorf("read the mirror of %s: %w", e.Path, err)
		}
		if err := visit(e.Path, data); err != nil {
			return err
		}
	}
	return nil
}
