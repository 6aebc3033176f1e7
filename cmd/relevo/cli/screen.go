package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// screen redraws a page in place on a terminal.
type screen struct {
	rows func() int // 0 = unknown
	cols func() int // nil or 0 = unknown

	drawn              []string // lines on the screen; nil = nothing was drawn yet
	lastRows, lastCols int      // size of the terminal at that time
}

// OnTerminal reports whether the standard output is a terminal.
func (a *App) OnTerminal() bool { return a.screen != nil }

// terminal returns the screen behind f, nil if f is not a terminal.
func terminal(f *os.File) *screen {
	if _, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS); err != nil {
		return nil
	}
	size := func() *unix.Winsize {
		ws, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
		if err != nil {
			return &unix.Winsize{}
		}
		return ws
	}
	return &screen{rows: func() int { return int(size().Row) }, cols: func() int { return int(size().Col) }}
}

// open switches to the terminal's alternate screen, hides the cursor and turns line wrapping
// off. close undoes that.
func (s *screen) open(w io.Writer)  { io.WriteString(w, "\x1b[?1049h\x1b[?25l\x1b[?7l\x1b[2J") }
func (s *screen) close(w io.Writer) { io.WriteString(w, "\x1b[?7h\x1b[?25h\x1b[?1049l") }

// draw shows text. It writes only the lines that changed, in one go: nothing flickers, and a slow
// connection carries little.
func (s *screen) draw(w io.Writer, text string) {
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	rows, cols := s.rows(), 0
	if s.cols != nil {
		cols = s.cols()
	}
	if rows > 1 && len(lines) > rows {
		hidden := len(lines) - rows + 1
		lines = append(lines[:rows-1:rows-1], fmt.Sprintf("(%d more lines)", hidden))
	}
	if s.drawn == nil || rows != s.lastRows || cols != s.lastCols {
		// After a resize the terminal may have moved or wrapped the old lines: draw all.
		s.drawn, s.lastRows, s.lastCols = lines, rows, cols
		io.WriteString(w, "\x1b[H"+strings.Join(lines, "\x1b[K\r\n")+"\x1b[K\x1b[J")
		return
	}
	var b strings.Builder
	for i, l := range lines {
		if i >= len(s.drawn) || l != s.drawn[i] {
			fmt.Fprintf(&b, "\x1b[%d;1H%s\x1b[K", i+1, l)
		}
	}
	if len(lines) < len(s.drawn) {
		fmt.Fprintf(&b, "\x1b[%d;1H\x1b[J", len(lines)+1)
	}
	s.drawn = slices.Clone(lines)
	if b.Len() > 0 {
		io.WriteString(w, b.String())
	}
}

// readKeys makes a terminal pass on every key at once without showing it, and turns Ctrl-Z off,
// which would leave the alternate screen open. The function that it returns undoes this. A file
// that is not a terminal is left alone.
func readKeys(f *os.File) (undo func()) {
	if f == nil {
		return func() {}
	}
	fd := int(f.Fd())
	was, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err != nil {
		return func() {}
	}
	now := *was
	now.Lflag &^= unix.ICANON | unix.ECHO
	now.Cc[unix.VMIN], now.Cc[unix.VTIME], now.Cc[unix.VSUSP] = 1, 0, 0
	if unix.IoctlSetTermios(fd, unix.TCSETS, &now) != nil {
		return func() {}
	}
	return func() { _ = unix.IoctlSetTermios(fd, unix.TCSETS, was) }
}

// keys calls pressed for every key until ctx or the input ends.
func keys(ctx context.Context, f *os.File, pressed func(byte)) {
	fds := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLIN}}
	var b [16]byte
	for ctx.Err() == nil {
		n, err := unix.Poll(fds, 100)
		if err == unix.EINTR || err == nil && n == 0 {
			continue
		}
		if err != nil {
			return
		}
		if n, err = unix.Read(int(f.Fd()), b[:]); err == unix.EINTR {
			continue
		} else if err != nil || n == 0 {
			return
		}
		for _, k := range b[:n] {
			pressed(k)
		}
	}
}
