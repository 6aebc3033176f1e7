package k3s

import (
	"errors"
	"net"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestDrainPodLogs(t *testing.T) {
	for name, c := range map[string]struct {
		stream        string
		containerd    bool
		written, left int
	}{
		"much output":     {"stdout", false, pipeSize, 0},
		"many errors":     {"stderr", false, pipeSize / 2, 0},
		"little output":   {"stdout", false, 100, 100},
		"input":           {"stdin", false, pipeSize, pipeSize},
		"containerd runs": {"stdout", true, pipeSize, pipeSize},
	} {
		t.Run(name, func(t *testing.T) {
			check := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			t.Chdir(t.TempDir()) // the path of a socket has to be short
			const dir = "io.containerd.grpc.v1.cri/containers/abc/io/123"
			pipe := dir + "/abc-" + c.stream
			check(errors.Join(os.MkdirAll(dir, 0o700), unix.Mkfifo(pipe, 0o700)))
			if c.containerd {
				listener, err := net.Listen("unix", "containerd.sock")
				check(err)
				defer listener.Close()
			}
			shim, err := unix.Open(pipe, unix.O_RDWR|unix.O_NONBLOCK, 0)
			check(err)
			defer unix.Close(shim)
			_, err = unix.Write(shim, make([]byte, c.written))
			check(err)

			DrainPodLogs(".")
			if left, err := unix.IoctlGetInt(shim, unix.TIOCINQ); err != nil || left != c.left {
				t.Errorf("%d bytes are left, want %d: %v", left, c.left, err)
			}
		})
	}
}
