package memnet

import (
	"bytes"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// maxBuffered limits the data in one direction, like the buffers of a socket.
const maxBuffered = 256 << 10

// stream is one direction of a connection.
type stream struct {
	mu      sync.Mutex
	buf     bytes.Buffer
	closed  bool
	cut     *atomic.Bool
	jammed  bool // a packet is too large for the path, so nothing arrives any more
	readers waiters
	writers waiters
}

// waiters are the blocked reads or writes of a stream, whose mutex they share.
type waiters struct {
	sync.Cond
	deadline time.Time
}

func newStream(cut *atomic.Bool) *stream {
	q := &stream{cut: cut}
	q.readers.L = &q.mu
	q.writers.L = &q.mu
	return q
}

func (w *waiters) wake() {
	w.L.Lock()
	defer w.L.Unlock()
	w.Broadcast()
}

func (w *waiters) setDeadline(t time.Time) {
	w.L.Lock()
	defer w.L.Unlock()
	w.deadline = t
	w.Broadcast()
}

// wait blocks until something may have changed, or fails if the deadline has passed. The caller holds the mutex.
func (w *waiters) wait() error {
	if !w.deadline.IsZero() {
		left := time.Until(w.deadline)
		if left <= 0 {
			return os.ErrDeadlineExceeded
		}
		defer time.AfterFunc(left, w.wake).Stop()
	}
	w.Wait()
	return nil
}

func (q *stream) read(p []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.buf.Len() == 0 || q.cut.Load() || q.jammed {
		if q.closed {
			return 0, io.EOF
		}
		if err := q.readers.wait(); err != nil {
			return 0, err
		}
	}
	q.writers.Broadcast()
	return q.buf.Read(p)
}

func (q *stream) write(p []byte) (total int, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for total < len(p) && err == nil {
		switch n := min(len(p)-total, maxBuffered-q.buf.Len()); {
		case q.closed:
			err = io.ErrClosedPipe
		case n == 0:
			err = q.writers.wait()
		default:
			q.buf.Write(p[total : total+n])
			q.readers.Broadcast()
			total += n
		}
	}
	return total, err
}

func (q *stream) setJammed(jammed bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.jammed = jammed
	q.readers.Broadcast()
}

func (q *stream) isBlocked() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.jammed || q.cut.Load()
}

func (q *stream) isCut() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.cut.Load()
}

func (q *stream) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.readers.Broadcast()
	q.writers.Broadcast()
}

type conn struct {
	n        *Network
	from, to string
	in, out  *stream
	cpu      *processor
	hasRead  atomic.Bool
	small    *atomic.Bool // both ends send only small packets
	dialled  bool         // by from
}

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.in.read(p)
	if n > 0 {
		c.n.count(c.from, n)
		c.cpu.process(!c.hasRead.Swap(true) && p[0] == tlsHandshake)
	}
	return n, err
}

func (c *conn) Write(p []byte) (int, error) {
	if !c.small.Load() && c.n.isTooLarge(c.from, c.to, len(p)) {
		c.out.setJammed(true)
	}
	return c.out.write(p)
}

// UseSmallPackets does to a new connection what TCP_MAXSEG does.
func UseSmallPackets(c net.Conn) { c.(*conn).small.Store(true) }

// Stalled reports whether TCP would have to repeat what this end sends.
func (c *conn) Stalled() bool { return c.out.isBlocked() || c.in.isCut() }

func (c *conn) Close() error {
	c.in.close()
	c.out.close()
	c.n.mu.Lock()
	delete(c.n.conns, c)
	c.n.mu.Unlock()
	return nil
}

func (c *conn) LocalAddr() net.Addr  { return address(c.from) }
func (c *conn) RemoteAddr() net.Addr { return address(c.to) }

func (c *conn) SetDeadline(t time.Time) error {
	c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.readers.setDeadline(t)
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.out.writers.setDeadline(t)
	return nil
}
