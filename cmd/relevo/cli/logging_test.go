package cli

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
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

func TestUnderJournal(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "f"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	dev, ino := identity(t, f)
	if !UnderJournal(fmt.Sprintf("%d:%d", dev, ino), f) {
		t.Error("the stream itself is not recognised")
	}
	if UnderJournal(fmt.Sprintf("%d:%d", dev, ino+1), f) || UnderJournal("", f) || UnderJournal("1:1", &bytes.Buffer{}) {
		t.Error("another stream is taken for the journal")
	}
}

func identity(t *testing.T, f *os.File) (dev, ino uint64) {
	t.Helper()
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		t.Fatal(err)
	}
	return st.Dev, st.Ino
}
