package vip

import (
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// Give hands a packet socket, or a raw one if it is asked for that, to the process at the other end of conn if that runs as root. It
// writes one message: "ok" with the descriptor, or the reason why there is none. The caller
// closes conn.
func Give(conn *net.UnixConn) error { return giveTo(conn, 0) }

func giveTo(conn *net.UnixConn, uid uint32) error {
	if err := conn.SetDeadline(time.Now().Add(requestTimeout)); err != nil {
		return err
	}
	fd, err := openForPeer(conn, uid)
	if err != nil {
		_, werr := conn.Write([]byte(err.Error())) // the caller also logs it
		if werr != nil {
			return fmt.Errorf("%w; and the agent could not be told: %w", err, werr)
		}
		return err
	}
	defer unix.Close(fd)
	_, _, err = conn.WriteMsgUnix([]byte("ok"), unix.UnixRights(fd), nil)
	if err != nil && !errors.Is(err, unix.EPIPE) { // EPIPE: the agent has ended
		return fmt.Errorf("hand over a packet socket: %w", err)
	}
	return nil
}

// openForPeer opens a packet socket if the process at the other end runs as uid.
func openForPeer(conn *net.UnixConn, uid uint32) (fd int, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return -1, err
	}
	var peer *unix.Ucred
	cerr := raw.Control(func(fd uintptr) {
		peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	})
	switch {
	case cerr != nil:
		return -1, cerr
	case err != nil:
		return -1, fmt.Errorf("find the user that asks for a packet socket: %w", err)
	case peer.Uid != uid:
		return -1, fmt.Errorf("user %d may not have a packet socket", peer.Uid)
	}
	open := openSocket
	if kind, _ := io.ReadAll(io.LimitReader(conn, 1)); string(kind) == rawSocket {
		open = openRaw
	}
	if fd, err = open(); err != nil {
		return -1, fmt.Errorf("open a packet socket: %w", err)
	}
	return fd, nil
}
