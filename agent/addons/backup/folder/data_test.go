package folder

import (
	"strings"
	"testing"
)

func TestSpare(t *testing.T) {
	f, err := Open(t.TempDir(), "/", "pi1", false)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	part, err := f.Create()
	if err != nil {
		t.Fatal(err)
	}
	defer part.Discard()
	part.Spare = 1 << 60
	if _, err := part.Write([]byte("x")); err == nil || !strings.Contains(err.Error(), "stay free for backups of the cluster") {
		t.Error(err)
	}
}
