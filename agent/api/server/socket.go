package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/util/durable"
)

// listenSocket creates the socket under a temporary name, sets its owner and mode, and only
// then renames it to path: no client can connect before it is protected. With everybody, any
// local user may connect; the server then decides what each may do.
func listenSocket(path, group string, everybody bool, log *slog.Logger) (net.Listener, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, err
	}
	if err := removeStale(path); err != nil {
		return nil, err
	}
	tmp := path + ".new"
	if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: tmp, Net: "unix"})
	if err != nil {
		return nil, err
	}
	l.SetUnlinkOnClose(false)
	mode := os.FileMode(0o660)
	if everybody {
		mode = 0o666
	}
	err = os.Chmod(tmp, mode)
	if gid, ok := socketGroup(group); err == nil && ok {
		// relevo.service gives the directory the setgid bit: the socket then has the right group
		// already, and nothing is left to do. The agent may not do more itself.
		if err = durable.GiveTo(tmp, os.Geteuid(), gid); errors.Is(err, durable.ErrOwner) {
			log.Warn("only root can use the socket: its group could not be set, so there are no operators", "group", group, "why", err, "do", "systemd-tmpfiles --create relevo.conf, then restart relevo")
			err = nil
		}
	}
	if err == nil {
		err = os.Rename(tmp, path)
	}
	if err != nil {
		l.Close()
		os.Remove(tmp)
		return nil, err
	}
	return &socket{UnixListener: l, path: path}, nil
}

// socket removes its file when it is closed. No other agent can have taken the name before,
// because it would have found this one running.
type socket struct {
	*net.UnixListener
	path string
	once sync.Once
}

func (s *socket) Close() error {
	s.once.Do(func() { os.Remove(s.path) })
	return s.UnixListener.Close()
}

// removeStale removes a socket on which no agent listens any more.
func removeStale(path string) error {
	fi, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if fi.Mode()&fs.ModeSocket == 0 {
		return fmt.Errorf("the file there is not a socket (%v): move it away", fi.Mode())
	}
	c, err := net.DialTimeout("unix", path, time.Second)
	if err == nil {
		c.Close()
		return errors.New("another agent is running: stop it first (systemctl stop relevo)")
	}
	return os.Remove(path)
}

func socketGroup(name string) (int, bool) {
	if os.Geteuid() != 0 {
		return 0, false
	}
	gid, ok := groupOf(name)
	return int(gid), ok
}

// process holds what the kernel knows about the client at the other end of the socket.
type process struct {
	PID      int32
	UID, GID uint32
	Groups   []uint32 // without GID
}

type processKey struct{}

// processOf returns the client of a request over the socket. Other requests have none.
func processOf(ctx context.Context) (process, bool) {
	c, ok := ctx.Value(processKey{}).(process)
	return c, ok
}

// withProcess adds what the kernel knows about the client of a unix connection.
func withProcess(ctx context.Context, c net.Conn) context.Context {
	u, ok := unwrap(c).(*net.UnixConn)
	if !ok {
		return ctx
	}
	raw, err := u.SyscallConn()
	if err != nil {
		return ctx
	}
	var cred *unix.Ucred
	var credErr error
	var groups []uint32
	if err := raw.Control(func(fd uintptr) {
		cred, credErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
		groups = peerGroups(fd)
	}); err != nil || credErr != nil {
		return ctx
	}
	return contextWithProcess(ctx, process{PID: cred.Pid, UID: cred.Uid, GID: cred.Gid, Groups: groups})
}

func contextWithProcess(ctx context.Context, c process) context.Context {
	return context.WithValue(ctx, processKey{}, c)
}

// maxGroups limits how many groups of a client are read; the kernel allows 65536.
const maxGroups = 65536

// peerGroups returns the supplementary groups that the client had when it connected.
func peerGroups(fd uintptr) []uint32 {
	for n := 64; n <= maxGroups; {
		buf := make([]uint32, n)
		size := uint32(4 * n)
		_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, fd, unix.SOL_SOCKET, unix.SO_PEERGROUPS,
			uintptr(unsafe.Pointer(&buf[0])), uintptr(unsafe.Pointer(&size)), 0)
		switch {
		case errno == unix.ERANGE && int(size) > 4*n:
			n = int(size) / 4
		case errno != 0 || int(size) > 4*n:
			return nil
		default:
			return buf[:size/4]
		}
	}
	return nil
}
