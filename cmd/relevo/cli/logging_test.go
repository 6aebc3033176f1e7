package cli

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
)

func TestLogging(t *testing.T) {
	var b bytes.Buffer
	log := NewLogger(&b, slog.LevelDebug, true)
	log.With("node", "n1").Info("joined the pool", "members", 3)
	log.WithGroup("g").Warn("two\nlines", "level", "x")
	log.Error("e")
	log.Debug("d")
	want := "<6>msg=\"joined the pool\" node=n1 members=3\n<4>msg=\"two\\nlines\" g.level=x\n<3>msg=e\n<7>msg=d\n"
	if b.String() != want {
		t.Errorf("journal: got\n%swant\n%s", b.String(), want)
	}
	b.Reset()
	NewLogger(&b, slog.LevelWarn, false).Info("hidden")
	NewLogger(&b, slog.LevelWarn, false).Warn("shown", "k", "v")
	if s := b.String(); !strings.HasPrefix(s, "time=") || !strings.HasSuffix(s, " level=WARN msg=shown k=v\n") || strings.Contains(s, "hidden") {
		t.Errorf("plain: %s", s)
	}
}
