package cli

import (
	"bytes"
	"io"
	"log/slog"

	"relevo.dev/relevo/systemd"
)

// NewLogger returns a logger that writes key=value pairs, one line for each event. For the journal,
// which records times itself, a line begins with the priority instead of time and level.
func NewLogger(w io.Writer, level slog.Leveler, journal bool) *slog.Logger {
	if !journal {
		return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: level}))
	}
	return slog.New(slog.NewTextHandler(journalWriter{w}, &slog.HandlerOptions{Level: level, ReplaceAttr: dropTime}))
}

// dropTime is a [slog.HandlerOptions.ReplaceAttr] that removes the time, so that a line begins with its level.
func dropTime(groups []string, attr slog.Attr) slog.Attr {
	if len(groups) == 0 && attr.Key == slog.TimeKey {
		return slog.Attr{}
	}
	return attr
}

// journalWriter replaces the level at the start of a line by the priority, as systemd expects it (sd-daemon(3)).
// The text handler writes whole lines.
type journalWriter struct{ io.Writer }

func (w journalWriter) Write(line []byte) (int, error) {
	name, rest, _ := bytes.Cut(bytes.TrimPrefix(line, []byte(slog.LevelKey+"=")), []byte(" "))
	var level slog.Level
	_ = level.UnmarshalText(name) // It reads all that the handler writes.
	if _, err := w.Writer.Write(append([]byte(syslogPrefix(level)), rest...)); err != nil {
		return 0, err
	}
	return len(line), nil
}

// syslogPrefix returns the syslog priority of a level: 3 error, 4 warning, 6 information, 7 debug.
func syslogPrefix(l slog.Level) string {
	switch {
	case l >= slog.LevelError:
		return "<3>"
	case l >= slog.LevelWarn:
		return "<4>"
	case l >= slog.LevelInfo:
		return "<6>"
	}
	return "<7>"
}

// UnderJournal reports whether standard error goes to the journal.
func (a *App) UnderJournal() bool {
	_, isJournal := a.Stderr.(*systemd.LogStream)
	return isJournal
}
