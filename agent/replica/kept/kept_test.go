package kept

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSurplus(t *testing.T) {
	for _, tt := range []struct{ name, have, gone string }{
		{"nothing", "", ""},
		{"two terms", "3-1:9 8-1:9", ""},
		{"three terms", "3-1:9 8-1:9 12-1:9", "3-1"},
		{"the first and the last of a term", "8-1:9 8-2:9 8-3:9 12-1:9 12-2:9", "8-2"},
		{"the newest is kept, however large", "8-1:9 12-1:900", "8-1"},
		{"the oldest goes first", "8-1:50 8-2:40 12-1:30 12-2:20", "8-1"},
		{"a small one fits beside", "8-1:20 8-2:90 12-1:80", "8-2"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var list []Datastore
			for f := range strings.FieldsSeq(tt.have) {
				var a Datastore
				if _, err := fmt.Sscanf(f, "%d-%d:%d", &a.Term, &a.N, &a.Bytes); err != nil {
					t.Fatal(err)
				}
				list = append(list, a)
			}
			var gone []string
			for _, a := range toRemove(list, 100) {
				gone = append(gone, fmt.Sprintf("%d-%d", a.Term, a.N))
			}
			if got := strings.Join(gone, " "); got != tt.gone {
				t.Fatalf("%q, want %q", got, tt.gone)
			}
		})
	}
}

// TestPruneInNewCluster: terms begin at 1 again when a cluster is founded anew on the same datastore.
func TestPruneInNewCluster(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	for _, term := range []uint64{40, 41, 2} {
		if err := os.WriteFile(Name(path, term, 1), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	err := Prune(path, 2)
	if left, _ := List(path); err != nil || len(left) != 3 {
		t.Errorf("left are %+v: %v", left, err)
	}
}
