package cli

import (
	"context"
	"io"
	"log/slog"
	"sync"

	"relevo.dev/relevo/systemd"
)

// NewLogger returns a logger that writes key=value pairs, one line for each event. For the journal,
// which records times itself, a line begins with the priority instead of time and level.
func NewLogger(w io.Writer, level slog.Leveler, journal bool) *slog.Logger {
	if !journal {
		return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: level}))
	}
	out := &prefixWriter{w: w}
	inner := slog.NewTextHandler(out, &slog.HandlerOptions{Level: level, ReplaceAttr: dropTimeAndLevel})
	return slog.New(&journalHandler{inner: inner, out: out})
}

// dropTimeAndLevel is a [slog.HandlerOptions.ReplaceAttr] that removes the attributes which journald records itself.
func dropTimeAndLevel(groups []string, attr slog.Attr) slog.Attr {
	if len(groups) == 0 && (attr.Key == slog.TimeKey || attr.Key == slog.LevelKey) {
		return slog.Attr{}
	}
	return attr
}

// journalHandler puts the priority before each line of another handler, as systemd expects it
// (sd-daemon(3)).
type journalHandler struct {
	inner slog.Handler
	out   *prefixWriter
}

func (h *journalHandler) Enabled(ctx context.Context, l slog.Level) bool {
	return h.inner.Enabled(ctx, l)
}

func (h *journalHandler) Handle(ctx context.Context, r slog.Record) error {
	h.out.mu.Lock()
	defer h.out.mu.Unlock()
	h.out.prefix = syslogPrefix(r.Level)
	return h.inner.Handle(ctx, r)
}

func (h *journalHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &journalHandler{h.inner.WithAttrs(attrs), h.out}
}

func (h *journalHandler) WithGroup(name string) slog.Handler {
	return &journalHandler{h.inner.WithGroup(name), h.out}
}

// prefixWriter writes prefix before each write. The text handler writes whole lines.
type prefixWriter struct {
	mu     sync.Mutex
	w      io.Writer
	prefix string
}

func (p *prefixWriter) Write(b []byte) (int, error) {
	if _, err := p.w.Write(append([]byte(p.prefix), b...)); err != nil {
		return 0, err
	}
	return len(b), nil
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
