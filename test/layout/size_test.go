package layout

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A longer file usually has more than one job.
func TestFilesHaveAtMost500Lines(t *testing.T) {
	for _, dir := range strings.Fields("agent avahi cmd health systemd test") {
		err := filepath.WalkDir("../../"+dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".go" {
				return err
			}
			text, err := os.ReadFile(path)
			if lines := bytes.Count(text, []byte("\n")); lines > 500 {
				t.Errorf("%s has %d lines: split it", path, lines)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
