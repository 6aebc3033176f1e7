package gossip

import (
	"context"
	"log"
	"log/slog"
	"strings"
	"time"

	"relevo.dev/relevo/agent/util/repeats"
)

// newLogger converts the lines of Serf and memberlist, "[WARN] serf: …", to slog. What they call
// info is of no use to an operator. What they call an error is mostly a board that is switched off,
// so it becomes a warning. Lines that differ only in their digits are shown once in repeatAfter.
func newLogger(to *slog.Logger) *log.Logger {
	return log.New(&lineWriter{to: to}, "", 0)
}

const repeatAfter = 5 * time.Minute

type lineWriter struct {
	to     *slog.Logger
	filter repeats.Filter
}

func (w *lineWriter) Write(p []byte) (int, error) {
	line := strings.TrimSpace(string(p))
	level := slog.LevelDebug
	if word, rest, ok := strings.Cut(strings.TrimPrefix(line, "["), "] "); ok && line[0] == '[' {
		line = rest
		switch word {
		case "ERR", "ERROR":
			level = slog.LevelWarn
		case "WARN":
			level = slog.LevelInfo
		}
	}
	if level > slog.LevelDebug && !w.filter.Allow(withoutDigits(line), repeatAfter) {
		level = slog.LevelDebug
	}
	w.to.Log(context.Background(), level, line, "from", "gossip")
	return len(p), nil
}

func withoutDigits(line string) string {
	return strings.Map(func(r rune) rune {
		if r >= '0' && r <= '9' {
			return -1
		}
		return r
	}, line)
}
