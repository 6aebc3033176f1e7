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

// Control sequences of ANSI terminals.
const (
	cursorHome  = "\x1b[H"
	cursorToRow = "\x1b[%d;1H" // a format; rows count from 1
	eraseRight  = "\x1b[K"
	eraseBelow  = "\x1b[J"
	eraseLine   = "\r" + eraseRight
)

// screen redraws text in place on a terminal.
type screen struct {
	rows func() int // 0 = unknown
	cols func() int // nil or 0 = unknown

	drawn              []string // lines on the screen; nil = nothing was drawn yet
	lastRows, lastCols int      // size of the terminal at that time
}

// OnTerminal reports whether the standard output is a terminal.
func (a *App) OnTerminal() bool { return a.screen != nil }

// screenOf returns the screen behind f, or nil if f is not a terminal.
func screenOf(f *os.File) *screen {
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

// open switches to the terminal's alternate screen, hides the cursor and turns line wrapping off.
func (s *screen) open(w io.Writer) { io.WriteString(w, "\x1b[?1049h\x1b[?25l\x1b[?7l\x1b[2J") }

// close turns line wrapping on, shows the cursor and returns to the terminal's normal screen.
func (s *screen) close(w io.Writer) { io.WriteString(w, "\x1b[?7h\x1b[?25h\x1b[?1049l") }

// draw shows text. It writes only the lines that changed, in one go: nothing flickers, and a slow
// connection carries little.
func (s *screen) draw(w io.Writer, text string) {
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	rows := s.rows()
	cols := 0
	if s.cols != nil {
		cols = s.cols()
	}
	if rows > 1 && len(lines) > rows {
		hidden := len(lines) - rows + 1
		lines = append(lines[:rows-1:rows-1], fmt.Sprintf("(%d more lines)", hidden))
	}
	if s.drawn == nil || rows != s.lastRows || cols != s.lastCols {
		// After a resize the terminal may have moved or wrapped the old lines: draw all.
		s.drawn = lines
		s.lastRows = rows
		s.lastCols = cols
		io.WriteString(w, cursorHome+strings.Join(lines, eraseRight+"\r\n")+eraseRight+eraseBelow)
		return
	}
	var changes strings.Builder
	for i, line := range lines {
		if i >= len(s.drawn) || line != s.drawn[i] {
			fmt.Fprintf(&changes, cursorToRow+"%s"+eraseRight, i+1, line)
		}
	}
	if len(lines) < len(s.drawn) {
		fmt.Fprintf(&changes, cursorToRow+eraseBelow, len(lines)+1)
	}
	s.drawn = slices.Clone(lines)
	if changes.Len() > 0 {
		io.WriteString(w, changes.String())
	}
}

// enterCbreakMode makes a terminal pass on every key at once without showing it, and turns Ctrl-Z off,
// which would leave the alternate screen open. The function that it returns undoes this. A file
// that is not a terminal is left alone.
func enterCbreakMode(f *os.File) (undo func()) {
	if f == nil {
		return func() {}
	}
	fd := int(f.Fd())
	original, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err != nil {
		return func() {}
	}
	cbreak := *original
	cbreak.Lflag &^= unix.ICANON | unix.ECHO
	cbreak.Cc[unix.VMIN] = 1
	cbreak.Cc[unix.VTIME] = 0
	cbreak.Cc[unix.VSUSP] = 0
	if unix.IoctlSetTermios(fd, unix.TCSETS, &cbreak) != nil {
		return func() {}
	}
	return func() { _ = unix.IoctlSetTermios(fd, unix.TCSETS, original) }
}

// readKeys calls pressed for every byte that is read from f, until ctx or the input ends. It polls, since a blocking
// read could not be cancelled.
func readKeys(ctx context.Context, f *os.File, pressed func(byte)) {
	const pollMillis = 100
	fds := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLIN}}
	var buf [16]byte
	for ctx.Err() == nil {
		ready, err := unix.Poll(fds, pollMillis)
		if err == unix.EINTR || (err == nil && ready == 0) {
			continue
		}
		if err != nil {
			return
		}
		n, err := unix.Read(int(f.Fd()), buf[:])
		if err == unix.EINTR {
			continue
		}
		if err != nil || n == 0 {
			return
		}
		for _, key := range buf[:n] {
			pressed(key)
		}
	}
}
