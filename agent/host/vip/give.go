package vip

import (
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// ServeSocketRequest serves one request to relevo-packet.socket. If the process at the other end of conn runs as root,
// ServeSocketRequest opens a packet socket, or a raw IP socket if that is requested, and passes it over. It writes one
// message: "ok" with the descriptor, or the reason why there is none. The caller closes conn.
func ServeSocketRequest(conn *net.UnixConn) error {
	const rootUID = 0
	return giveSocketTo(conn, rootUID)
}

// giveSocketTo opens the socket that the process at the other end of conn asks for, and passes its descriptor over, if
// that process runs as uid. Otherwise it sends the reason for the refusal.
func giveSocketTo(conn *net.UnixConn, uid uint32) error {
	if err := conn.SetDeadline(time.Now().Add(requestTimeout)); err != nil {
		return err
	}
	fd, err := openForPeer(conn, uid)
	if err != nil {
		_, writeErr := conn.Write([]byte(err.Error())) // the caller also logs it
		if writeErr != nil {
			return fmt.Errorf("%w; and the agent could not be told: %w", err, writeErr)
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

// openForPeer checks that the process at the other end of conn runs as uid, reads which kind of socket it wants, and
// opens one.
func openForPeer(conn *net.UnixConn, uid uint32) (fd int, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return -1, err
	}
	var peer *unix.Ucred
	controlErr := raw.Control(func(fd uintptr) {
		peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	})
	switch {
	case controlErr != nil:
		return -1, controlErr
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
