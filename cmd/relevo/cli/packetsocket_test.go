package cli

import (
	"bytes"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestPacketSocketByHand checks that a user who starts the command learns that only systemd does.
func TestPacketSocketByHand(t *testing.T) {
	null, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	udp := os.NewFile(uintptr(fd), "udp")
	defer udp.Close()
	for _, in := range []*os.File{null, udp} {
		var out, errs bytes.Buffer
		a := &App{stdin: in, Stdout: &out, Stderr: &errs, Now: time.Now, Env: func(string) string { return "" }}
		if code := Run(t.Context(), []string{"packet-socket"}, a); code != ExitError || !strings.Contains(errs.String(), "systemd starts this command for relevo-packet.socket") || out.Len() > 0 {
			t.Errorf("code %d, %s%s", code, out.String(), errs.String())
		}
	}
}
