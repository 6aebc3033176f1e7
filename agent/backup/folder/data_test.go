package folder

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/config"
)

// TestPruneData: the files of applications go with their backup, unless they are the last of one that the newest lacks.
func TestPruneData(t *testing.T) {
	dir, at := t.TempDir(), time.Date(2026, 1, 1, 2, 0, 0, 0, time.UTC)
	var stay []string
	for day, b := range []struct {
		with  string
		stays bool
	}{{"git my-wiki purged", false}, {"git my-wiki", true}, {"git", false}, {"git", true}} {
		backup := Name("home", at.AddDate(0, 0, day), day == 0)
		files := []string{backup}
		for name := range strings.FieldsSeq(b.with) {
			files = append(files, DataFile(backup, name))
		}
		if b.stays {
			stay = append(stay, files...)
		}
		renamed := strings.Replace(backup, ".tar", ".keep.tar", 1)
		for _, name := range append(files, renamed) {
			if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		stay = append(stay, renamed)
	}
	pruned, err := (&Folder{Place: Place{Path: dir}}).Prune("home", config.Keep{}, at.AddDate(1, 0, 0), nil, []string{"my-wiki", "new"})
	var left []string
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		left = append(left, e.Name())
	}
	if slices.Sort(stay); err != nil || len(pruned) != 2 || !slices.Equal(left, stay) {
		t.Errorf("pruned %v, %v; left are %v, want %v", pruned, err, left, stay)
	}
}

func TestSpare(t *testing.T) {
	part, err := (&Folder{Place: Place{Path: t.TempDir()}}).Create("pi1")
	if err != nil {
		t.Fatal(err)
	}
	defer part.Discard()
	part.Spare = 1 << 60
	if _, err := part.Write([]byte("x")); err == nil || !strings.Contains(err.Error(), "stay free for backups of the cluster") {
		t.Error(err)
	}
}
