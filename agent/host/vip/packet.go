package vip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/util/wait"
)

// How an agent gets packet sockets.
//
// ARP needs a packet socket, and opening one needs CAP_NET_RAW. With that capability a process can read and forge
// everything on every link, so relevo.service does not have it. Instead, relevo-packet.socket starts
// `relevo packet-socket` for each connection, which hands over one socket and exits ([ServeSocketRequest]). A locked
// filter limits that socket to receiving ARP. Binding it to a link and sending need no capability.
//
// Starting a program takes 0.3 s on ARMv6, which is too long in a failover. So the agent requests its sockets when it
// starts ([Address.Run]), and keeps them in a pool. It binds a socket when it needs one, and afterwards unbinds and
// empties it.

// SocketPath is the socket of relevo-packet.socket.
const SocketPath = "/run/relevo/packet.sock"

// The request that a client writes to the service: nothing for a packet socket, and one byte for a raw IP socket.
const (
	packetSocket = ""
	rawSocket    = "r" // see clients.go
)

const (
	// poolSize sockets are requested at the start: one to take the address, and one to check it
	// at the same time. More, up to poolMax, are requested only if both are in use.
	poolSize = 2
	poolMax  = 4

	lendTimeout     = time.Second      // to wait for a free socket
	requestTimeout  = 10 * time.Second // for the helper to start on a busy board
	firstRetryPause = time.Second      // after a failed request; doubled each time
	maxRetryPause   = time.Minute
)

// noSocketError means that there is no packet socket. Then the agent cannot ask which host has
// the address, or tell the neighbours, but everything else may work.
type noSocketError struct{ err error }

func (e noSocketError) Error() string { return "open a packet socket: " + e.err.Error() }
func (e noSocketError) Unwrap() error { return e.err }

func isNoSocket(err error) bool { return errors.As(err, new(noSocketError)) }

// socketPool holds the packet sockets of an agent.
type socketPool struct {
	path string // the socket of the service; "" = there is no service
	log  *slog.Logger
	open func() (int, error) // opens a socket directly, which works only with CAP_NET_RAW

	wanted chan struct{} // signals that no socket was idle
	idle   chan int

	mu    sync.Mutex
	ended bool  // the pool is closed
	total int   // idle and lent sockets
	err   error // the error of the last request to the service
}

func newSocketPool(path string, log *slog.Logger) *socketPool {
	return &socketPool{
		path:   path,
		log:    log,
		open:   openSocket,
		wanted: make(chan struct{}, 1),
		idle:   make(chan int, poolMax),
	}
}

// openSocket opens a packet socket that is not bound, so it receives nothing yet (protocol 0).
// Its filter lets only ARP through, and cannot be removed.
func openSocket() (int, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return -1, err
	}
	onlyARP := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_H | unix.BPF_ABS, K: 12}, // the type in the Ethernet header
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: etherARP, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 1 << 16}, // ARP: keep the whole frame
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},       // anything else: drop it
	}
	err = unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(onlyARP)), Filter: &onlyARP[0]})
	if err == nil {
		err = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_LOCK_FILTER, 1)
	}
	if err != nil {
		unix.Close(fd)
		return -1, fmt.Errorf("restrict it to ARP: %w", err)
	}
	return fd, nil
}

// lend returns a packet socket, and a function that the caller must call when it is done with the socket. If no socket
// is idle, lend waits up to lendTimeout for one, unless the pool is empty and its last request has failed.
//
// lend first tries to open a socket directly. That works as root outside the agent's unit (`relevo init`,
// `relevo doctor`, tests), or if a drop-in grants CAP_NET_RAW. Otherwise the kernel refuses within a microsecond. In
// the opposite order, every process would wait for a service that it does not need, and that may not exist.
func (p *socketPool) lend(ctx context.Context) (fd int, release func(), err error) {
	if fd, err = p.open(); err == nil {
		return fd, func() { unix.Close(fd) }, nil
	}
	p.mu.Lock()
	ended := p.ended
	requestErr := p.err
	if p.total > 0 {
		requestErr = nil // a lent socket will come back soon
	}
	p.mu.Unlock()
	if p.path == "" || ended {
		return -1, nil, noSocketError{err}
	}
	select {
	case fd = <-p.idle:
		return fd, func() { p.giveBack(fd) }, nil
	default:
	}
	wait.Wake(p.wanted)
	const advice = "; see `systemctl status relevo-packet.socket`"
	if requestErr != nil {
		// Do not wait: the caller is in the middle of a failover.
		return -1, nil, noSocketError{fmt.Errorf("%w%s", requestErr, advice)}
	}
	timeout := time.NewTimer(lendTimeout)
	defer timeout.Stop()
	select {
	case fd = <-p.idle:
		return fd, func() { p.giveBack(fd) }, nil
	case <-ctx.Done():
		return -1, nil, fmt.Errorf("wait for a packet socket: %w", ctx.Err())
	case <-timeout.C:
		return -1, nil, noSocketError{fmt.Errorf("none was free within %v%s", lendTimeout, advice)}
	}
}

// giveBack unbinds a lent socket, and keeps it for the next caller. It closes the socket if that fails or the pool is
// closed.
func (p *socketPool) giveBack(fd int) {
	err := unbind(fd)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil || p.ended {
		p.total--
		unix.Close(fd)
		return
	}
	p.idle <- fd // never blocks: there is room for all
}

// run fills the pool, and refills it whenever lend finds no idle socket, until ctx ends. It retries a failed request
// with backoff, and calls onFilled after each success.
func (p *socketPool) run(ctx context.Context, onFilled func(context.Context)) error {
	defer p.close()
	wanted := false
	retry := wait.Backoff{First: firstRetryPause, Longest: maxRetryPause}
	pause := retry.Next()
	for {
		err := p.fill(ctx, wanted)
		if ctx.Err() != nil {
			return nil
		}
		var retryDue <-chan time.Time
		if p.noteResult(err); err != nil {
			retryDue = time.After(pause)
		} else {
			retry.Reset()
			pause = retry.Next()
			onFilled(ctx)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-retryDue:
			wanted = false
			pause = retry.Next()
		case <-p.wanted: // a caller waits, or has an announcement to make
			wanted = true
		}
	}
}

// fill requests sockets from the service until the pool has poolSize of them. With needIdle it continues, up to poolMax,
// until one of them is idle.
func (p *socketPool) fill(ctx context.Context, needIdle bool) error {
	if fd, err := p.open(); err == nil { // this process needs no service
		return unix.Close(fd)
	}
	for {
		p.mu.Lock()
		enough := p.total >= poolSize && (!needIdle || len(p.idle) > 0 || p.total >= poolMax)
		p.mu.Unlock()
		if enough {
			return nil
		}
		fd, err := requestSocket(ctx, p.path, packetSocket)
		if err != nil {
			return err
		}
		p.mu.Lock()
		p.total++
		p.idle <- fd
		p.mu.Unlock()
	}
}

// noteResult remembers the result of the last request, and logs it if it has changed.
func (p *socketPool) noteResult(err error) {
	p.mu.Lock()
	previous := p.err
	hasSockets := p.total > 0
	p.err = err
	p.mu.Unlock()
	switch {
	case err != nil && hasSockets:
		p.log.Debug("no further packet socket for the virtual IP", "err", err)
	case err != nil && (previous == nil || previous.Error() != err.Error()):
		p.log.Warn("no packet socket: the virtual IP cannot be announced; see `systemctl status relevo-packet.socket`", "err", err)
	case err == nil && previous != nil:
		p.log.Info("packet sockets for the virtual IP are available again")
	}
}

// lastError returns the error of the last request if the pool has no socket at all, and otherwise nil.
func (p *socketPool) lastError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.total > 0 {
		return nil
	}
	return p.err
}

// close closes the idle sockets. giveBack closes the lent ones when they return.
func (p *socketPool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended = true
	for {
		select {
		case fd := <-p.idle:
			p.total--
			unix.Close(fd)
		default:
			return
		}
	}
}

// TryService checks that relevo-packet.socket works, by requesting a socket and closing it.
func TryService(ctx context.Context) error {
	fd, err := requestSocket(ctx, SocketPath, packetSocket)
	if err != nil {
		return err
	}
	return unix.Close(fd)
}

// requestSocket requests a socket of the given kind (packetSocket or rawSocket) from the service at path.
func requestSocket(ctx context.Context, path, kind string) (fd int, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "unix", path)
	if err != nil {
		return -1, fmt.Errorf("request it from relevo-packet.socket: %w", err)
	}
	defer conn.Close()
	// When ctx ends, a deadline in the past interrupts the read.
	defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })()
	unixConn := conn.(*net.UnixConn)
	domain := unix.AF_PACKET
	if kind == rawSocket {
		domain = unix.AF_INET
		_, _ = io.WriteString(unixConn, kind) // a service that refuses has closed the connection, and its answer says why
	}
	if err = unixConn.CloseWrite(); err == nil {
		fd, err = receiveSocket(unixConn, domain)
	}
	if err != nil {
		return -1, fmt.Errorf("request it from relevo-packet.socket: %w", err)
	}
	return fd, nil
}

// receiveSocket reads the answer of [ServeSocketRequest], and returns the descriptor in it. It fails, and closes all
// descriptors that it has received, unless there is exactly one and that is a raw socket of domain.
func receiveSocket(conn *net.UnixConn, domain int) (fd int, err error) {
	var text [256]byte
	rights := make([]byte, unix.CmsgSpace(4*4)) // room for four descriptors; the kernel closes any further ones
	n, rightsLen, flags, _, err := conn.ReadMsgUnix(text[:], rights)
	if err != nil {
		return -1, err
	}
	var fds []int
	messages, err := unix.ParseSocketControlMessage(rights[:rightsLen])
	for _, message := range messages {
		if got, err := unix.ParseUnixRights(&message); err == nil {
			fds = append(fds, got...)
		}
	}
	switch {
	case err != nil:
	case n == 0:
		err = io.ErrUnexpectedEOF // the helper crashed: see journalctl -u 'relevo-packet@*'
	case len(fds) == 0:
		err = fmt.Errorf("it answers %q", text[:n])
	case len(fds) > 1 || flags&unix.MSG_CTRUNC != 0:
		err = errors.New("it sent more than one descriptor")
	default:
		err = checkSocket(fds[0], domain)
	}
	if err != nil {
		for _, fd := range fds {
			unix.Close(fd)
		}
		return -1, err
	}
	return fds[0], nil
}

// checkSocket returns an error unless fd is a raw socket of domain. It also makes fd non-blocking.
func checkSocket(fd, domain int) error {
	for _, check := range []struct{ option, want int }{{unix.SO_DOMAIN, domain}, {unix.SO_TYPE, unix.SOCK_RAW}} {
		if got, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, check.option); err != nil || got != check.want {
			return fmt.Errorf("it did not send a raw packet socket (socket option %d is %d, %v)", check.option, got, err)
		}
	}
	return unix.SetNonblock(fd, true)
}

// bind lets a socket receive ARP on a link. The socket must be new or unbound.
func bind(fd, index int) error {
	return unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: htons(etherARP), Ifindex: index})
}

// etherNone is an Ethernet type that no frame has: a number below 0x600 in that field is a length, and Linux gives this
// one no special meaning (linux/if_ether.h). unbind binds to it, because a packet socket cannot be unbound: protocol 0
// would keep the previous protocol.
const etherNone = 0x00ff

// unbind stops a socket from receiving, and discards the packets and errors that it still
// holds.
func unbind(fd int) error {
	if err := unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: htons(etherNone)}); err != nil { // no frame has this type
		return err
	}
	var b [1]byte
	for {
		switch _, _, err := unix.Recvfrom(fd, b[:], unix.MSG_TRUNC); {
		case errors.Is(err, unix.EAGAIN):
			return nil
		case errors.Is(err, unix.EBADF), errors.Is(err, unix.ENOTSOCK):
			return err
		}
	}
}
