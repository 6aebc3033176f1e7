package quorum

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"time"

	"github.com/hashicorp/go-hclog"

	"relevo.dev/relevo/agent/util/repeats"
)

// logger passes raft's log on to slog. raft logs a lot, mostly about its own workings: everything
// below an error becomes a debug message. Errors become warnings, because to raft it is an error if
// another board is switched off. raft repeats them with every heartbeat, so the same one is shown
// only once in repeatAfter.
type logger struct {
	out    *slog.Logger
	name   string
	args   []any
	filter *repeats.Filter
}

const repeatAfter = 5 * time.Minute

func newLogger(to *slog.Logger) hclog.Logger {
	return &logger{out: to, filter: &repeats.Filter{}}
}

// Log passes a message of raft on to slog. An error becomes a warning, once in repeatAfter for each message and peer.
// Everything else becomes a debug message.
func (l *logger) Log(level hclog.Level, msg string, args ...any) {
	slogLevel := slog.LevelDebug
	if level >= hclog.Error && level != hclog.Off {
		slogLevel = slog.LevelWarn
		if !l.filter.Allow(msg+peerOf(args), repeatAfter) {
			slogLevel = slog.LevelDebug
		}
	}
	if !l.out.Enabled(context.Background(), slogLevel) {
		return
	}
	l.out.Log(context.Background(), slogLevel, msg, append(plainValues(l.args), plainValues(args)...)...)
}

// peerOf returns the peer that a message is about, so that errors about two absent boards are both
// shown.
func peerOf(args []any) string {
	for i := 0; i+1 < len(args); i += 2 {
		switch args[i] {
		case "peer", "target", "server-id":
			return fmt.Sprint(" ", args[i+1])
		}
	}
	return ""
}

// plainValues converts hclog's own kinds of values to ordinary ones.
func plainValues(args []any) []any {
	out := make([]any, len(args))
	for i, a := range args {
		if f, ok := a.(hclog.Format); ok && len(f) > 0 {
			if format, ok := f[0].(string); ok {
				a = fmt.Sprintf(format, f[1:]...)
			}
		}
		out[i] = a
	}
	return out
}

func (l *logger) Trace(msg string, args ...any) { l.Log(hclog.Trace, msg, args...) }
func (l *logger) Debug(msg string, args ...any) { l.Log(hclog.Debug, msg, args...) }
func (l *logger) Info(msg string, args ...any)  { l.Log(hclog.Info, msg, args...) }
func (l *logger) Warn(msg string, args ...any)  { l.Log(hclog.Warn, msg, args...) }
func (l *logger) Error(msg string, args ...any) { l.Log(hclog.Error, msg, args...) }

func (l *logger) debug() bool { return l.out.Enabled(context.Background(), slog.LevelDebug) }

func (l *logger) IsTrace() bool      { return l.debug() }
func (l *logger) IsDebug() bool      { return l.debug() }
func (l *logger) IsInfo() bool       { return l.debug() }
func (l *logger) IsWarn() bool       { return l.debug() }
func (l *logger) IsError() bool      { return l.out.Enabled(context.Background(), slog.LevelWarn) }
func (l *logger) ImpliedArgs() []any { return l.args }
func (l *logger) Name() string       { return l.name }

func (l *logger) With(args ...any) hclog.Logger {
	c := *l
	c.args = append(append([]any(nil), l.args...), args...)
	return &c
}

func (l *logger) Named(name string) hclog.Logger {
	if l.name != "" {
		name = l.name + "." + name
	}
	return l.ResetNamed(name)
}

func (l *logger) ResetNamed(name string) hclog.Logger {
	c := *l
	c.name = name
	return &c
}

// SetLevel does nothing: slog sets the level.
func (l *logger) SetLevel(hclog.Level) {}

func (l *logger) GetLevel() hclog.Level {
	if l.debug() {
		return hclog.Trace
	}
	return hclog.Error
}

func (l *logger) StandardLogger(o *hclog.StandardLoggerOptions) *log.Logger {
	return log.New(l.StandardWriter(o), "", 0)
}

func (l *logger) StandardWriter(*hclog.StandardLoggerOptions) io.Writer { return debugWriter{l} }

// debugWriter logs everything that is written to it as debug messages.
type debugWriter struct{ l *logger }

func (w debugWriter) Write(p []byte) (int, error) {
	w.l.Debug(string(p))
	return len(p), nil
}
