package systemd

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// brokenStream returns a connection whose journald has gone, and its value of JOURNAL_STREAM.
func brokenStream(t *testing.T) (*os.File, string) {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	unix.Close(ends[1])
	var stat unix.Stat_t
	if err := unix.Fstat(ends[0], &stat); err != nil {
		t.Fatal(err)
	}
	file := os.NewFile(uintptr(ends[0]), "journal")
	t.Cleanup(func() { file.Close() })
	return file, fmt.Sprintf("%d:%d", stat.Dev, stat.Ino)
}

func TestLogStreamOutlivesJournald(t *testing.T) {
	if socket := os.Getenv("RELEVO_TEST_JOURNAL"); socket != "" {
		out := Output(os.Stderr)
		if stream, is := out.(*LogStream); is {
			stream.socket = socket
		}
		if _, err := fmt.Fprintln(out, "<4>a line"); err != nil {
			t.Fatal(err)
		}
		return
	}
	socket := filepath.Join(t.TempDir(), "s")
	logOnce := func(underJournal bool) error {
		file, stream := brokenStream(t)
		if !underJournal {
			stream = "1:1"
		}
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "RELEVO_TEST_JOURNAL="+socket, "JOURNAL_STREAM="+stream)
		child.Stderr = file
		return child.Run()
	}
	if err := logOnce(false); err == nil || err.Error() != "signal: broken pipe" {
		t.Errorf("a command in a broken pipeline ends with %v, want SIGPIPE", err)
	}
	if err := logOnce(true); err != nil {
		t.Errorf("without journald the process ends with %v", err)
	}

	journald, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer journald.Close()
	if err := logOnce(true); err != nil {
		t.Fatalf("with a new journald the process ends with %v", err)
	}
	conn, err := journald.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if text, _ := io.ReadAll(conn); string(text) != streamHeader+"<4>a line\n" {
		t.Errorf("the new journald got %q", text)
	}
}
