package systemd

import (
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestPulseDoesNotWait: a systemd that is short of memory reads nothing for a while, and the lease must be renewed meanwhile.
func TestPulseDoesNotWait(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	t.Setenv("NOTIFY_SOCKET", path)
	t.Setenv("WATCHDOG_USEC", "2000000")
	t.Setenv("WATCHDOG_PID", "")
	n := NewNotifier()
	for i := range 5000 { // more than the kernel queues
		n.Pulse(time.Hour + time.Duration(i))
	}
	n.Pulse(2 * time.Hour)
	buf := make([]byte, 1024)
	for told := ""; told != "WATCHDOG_USEC=7200000000\nWATCHDOG=1"; { // the new limit is told once there is room
		l.SetReadDeadline(time.Now().Add(time.Minute))
		k, err := l.Read(buf)
		if err != nil {
			t.Fatal(err)
		}
		told = string(buf[:k])
		n.Pulse(2 * time.Hour)
	}
}

func TestNotifier(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	t.Setenv("NOTIFY_SOCKET", path)
	t.Setenv("WATCHDOG_USEC", "2000000")
	t.Setenv("WATCHDOG_PID", "")
	n := NewNotifier()
	n.Status("standby of n1")
	n.Status("standby of n1")
	n.Pulse(2 * time.Hour)
	n.Pulse(2 * time.Hour)
	n.Pulse(time.Second)
	n.Reloading()
	n.Ready()
	n.Stopping()
	var got []string
	buf := make([]byte, 1024)
	for range 6 {
		l.SetReadDeadline(time.Now().Add(5 * time.Second))
		k, err := l.Read(buf)
		if err != nil {
			t.Fatal(err, got)
		}
		got = append(got, string(buf[:k]))
	}
	want := []string{"STATUS=standby of n1", "WATCHDOG_USEC=7200000000\nWATCHDOG=1", "WATCHDOG_USEC=1000000\nWATCHDOG=1", "RELOADING=1", "READY=1", "STOPPING=1"}
	for i := range want {
		if !strings.HasPrefix(got[i], want[i]) {
			t.Errorf("message %d is %q, want %q", i, got[i], want[i])
		}
	}
	t.Setenv("NOTIFY_SOCKET", "")
	NewNotifier().Ready() // without systemd this does nothing
}
