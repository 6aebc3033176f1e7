package k3s

import (
	"errors"
	"io/fs"
	"net"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// ContainerdState is where k3s's containerd has its socket and its pipes, whatever the data directory.
const ContainerdState = "/run/k3s/containerd"

// pipeSize is the capacity of a pipe with pages of 4 kB.
const pipeSize = 64 << 10

// DrainPodLogs discards the output of containers whose pipes are filling up, if containerd is not running. Pods outlive
// k3s, but only its containerd reads their output, so a container that logs would hang in a write. stateDir is
// [ContainerdState] except in tests. DrainPodLogs never blocks.
func DrainPodLogs(stateDir string) {
	if !isContainerdDown(stateDir) {
		return
	}
	pipes, _ := filepath.Glob(filepath.Join(stateDir, "io.containerd.grpc.v1.cri/containers/*/io/*/*-std[oe]*")) // the pattern is valid
	for _, path := range pipes {
		drainPipe(path)
	}
}

// isContainerdDown reports whether containerd surely does not run: its socket is missing, or refuses connections.
func isContainerdDown(stateDir string) bool {
	conn, err := net.DialTimeout("unix", filepath.Join(stateDir, "containerd.sock"), 100*time.Millisecond)
	if err == nil {
		conn.Close()
	}
	return errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist)
}

// drainPipe discards the contents of a pipe that is more than a quarter full. Less is left for the next containerd to
// read. The threshold is that low because writes of uneven sizes can fill a pipe at half its capacity.
func drainPipe(path string) {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return // the container has ended
	}
	defer unix.Close(fd)
	if unread, err := unix.IoctlGetInt(fd, unix.TIOCINQ); err == nil && unread > pipeSize/4 {
		_, _ = unix.Read(fd, make([]byte, min(unread, 16*pipeSize))) // the next call tries again
	}
}
