package files

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestMore follows a file that the control plane begins to read, and later reads no more.
func TestMore(t *testing.T) {
	w := newWorld(t)
	keys := filepath.Join(filepath.Dir(w.root), "kube-keys", "keys.yaml")
	w.put("../kube-keys/keys.yaml", "secret", 0o600)
	more := []string{keys, filepath.Join(w.root, "tokens.csv"), keys + ".absent"}
	spec := Spec{Roots: []string{w.root}, More: func() []string { return append([]string(nil), more...) }}
	w.scan = NewScanner(spec, 0)

	if err := w.mirror.Update(t.Context(), w.get); err == nil || !strings.Contains(err.Error(), keys) {
		t.Fatalf("a standby that accepts nothing more says %v", err)
	}
	w.mirror.spec.Accept = func(path string) bool { return strings.HasPrefix(path, keys) }
	w.update()
	if err := os.RemoveAll(filepath.Dir(keys)); err != nil {
		t.Fatal(err)
	}
	if _, err := Install(t.Context(), w.mirror.dir, spec); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(keys); err != nil || string(text) != "secret" {
		t.Errorf("installed %q, %v", text, err)
	}

	more = nil
	w.update()
	if _, err := w.mirror.Read(keys); err == nil || len(w.mirror.Vanished()) > 0 {
		t.Errorf("the mirror keeps what is read no more: %v, %v", err, w.mirror.Vanished())
	}
}
