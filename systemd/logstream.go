package systemd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"

	"golang.org/x/sys/unix"
)

const (
	streamSocket = "/run/systemd/journal/stdout"
	// streamHeader has a line each for the identifier, the unit, the default priority, whether lines may begin with a
	// priority, and the forwarding to syslog, to the kernel's log and to the console.
	streamHeader = "relevo\n\n6\n1\n0\n0\n0\n"
)

// LogStream is a standard output or standard error that goes to the journal. It outlives a journald that is stopped.
type LogStream struct {
	mu     sync.Mutex
	file   *os.File
	socket string
}

// Output returns a [LogStream] if systemd has connected file to the journal, and otherwise file itself.
func Output(file *os.File) io.Writer {
	// The variable alone proves nothing: child processes inherit it even if their output goes elsewhere.
	var stat unix.Stat_t
	stream := os.Getenv("JOURNAL_STREAM")
	if stream == "" || unix.Fstat(int(file.Fd()), &stat) != nil || stream != fmt.Sprintf("%d:%d", stat.Dev, stat.Ino) {
		return file
	}
	// Go ends a program whose standard output is broken, unless it handles the signal. Children would inherit an ignored one.
	signal.Notify(make(chan os.Signal, 1), unix.SIGPIPE)
	return &LogStream{file: file, socket: streamSocket}
}

// Write never fails, because no work may depend on its log. It drops the text while there is no journald.
func (s *LogStream) Write(text []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, err := s.file.Write(text)
	broken := errors.Is(err, unix.EPIPE) || errors.Is(err, unix.ECONNRESET)
	if broken && s.reconnect() == nil {
		_, _ = s.file.Write(text)
	}
	return len(text), nil
}

// reconnect connects to journald again. The new connection takes over the file's descriptor, because Go also writes a
// panic to that descriptor.
func (s *LogStream) reconnect() error {
	conn, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(conn)
	if err := unix.Connect(conn, &unix.SockaddrUnix{Name: s.socket}); err != nil {
		return err
	}
	if _, err := unix.Write(conn, []byte(streamHeader)); err != nil {
		return err
	}
	return unix.Dup3(conn, int(s.file.Fd()), 0)
}
