package lastlines

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestHandler(t *testing.T) {
	path := filepath.Join(t.TempDir(), "agent.log")
	log := slog.New(Handler(path))
	log.Debug("chatter")
	if _, err := os.Stat(path); err == nil {
		t.Error("a debug line starts relevo-log.service")
	}

	log.Info("first")
	if err := os.Rename(path, path+".taken"); err != nil {
		t.Fatal(err)
	}
	for range 1000 {
		log.Warn("second", "filler", strings.Repeat("x", 1000))
	}
	text, err := os.ReadFile(path)
	if err != nil || !strings.Contains(string(text), " level=WARN msg=second") || strings.Contains(string(text), "first") {
		t.Errorf("after the reader took the file, the next one has %.100q (%v)", text, err)
	}
	if len(text) > maxPending+2000 {
		t.Errorf("%d bytes wait for a reader that hangs", len(text))
	}
}
