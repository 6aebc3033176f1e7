package gossip

import (
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Limits on the streams that others open to the gossip port. A member opens one a minute, for some
// milliseconds. memberlist alone would accept any number, and keep each for TCPTimeout.
const (
	maxStreams      = 64
	maxStreamsPerIP = 16 // a whole cluster may sit behind one address (loopback)
)

// limitedTransport is a transport with a limited number of open streams; it closes any further one.
type limitedTransport struct {
	memberlist.NodeAwareTransport
	streams     chan net.Conn
	ending      chan struct{} // closed when new streams are to be closed at once
	end         chan struct{}
	once        sync.Once
	wg          sync.WaitGroup
	beforeStart func() // called before memberlist begins, then nil
	maxOpen     int    // streams at a time
	perIP       int

	mu   sync.Mutex
	open map[string]int // by IP
	all  int
}

// Bound limits how many streams t accepts at a time, in all and from one address.
func Bound(t memberlist.NodeAwareTransport, most, perIP int) *limitedTransport {
	b := &limitedTransport{NodeAwareTransport: t, maxOpen: most, perIP: perIP, streams: make(chan net.Conn), ending: make(chan struct{}), end: make(chan struct{}), open: map[string]int{}}
	b.wg.Go(func() {
		for {
			select {
			case c := <-t.StreamCh():
				b.accept(c)
			case <-b.end:
				return
			}
		}
	})
	return b
}

// accept passes a stream on, or closes it if there are too many.
func (b *limitedTransport) accept(c net.Conn) {
	ip, _, _ := net.SplitHostPort(c.RemoteAddr().String())
	b.mu.Lock()
	full := b.all >= b.maxOpen || b.open[ip] >= b.perIP
	if !full {
		b.all++
		b.open[ip]++
	}
	b.mu.Unlock()
	if full {
		c.Close() // a member tries again
		return
	}
	s := &stream{Conn: c, closed: sync.OnceFunc(func() { b.release(ip) })}
	select {
	case b.streams <- s:
	case <-b.ending:
		s.Close()
	}
}

// release gives the place of a closed stream back.
func (b *limitedTransport) release(ip string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.all--
	if b.open[ip]--; b.open[ip] == 0 {
		delete(b.open, ip)
	}
}

// FinalAdvertiseAddr is the first method that memberlist calls, before any of its goroutines run.
func (b *limitedTransport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	if b.beforeStart != nil {
		b.beforeStart()
		b.beforeStart = nil
	}
	return b.NodeAwareTransport.FinalAdvertiseAddr(ip, port)
}

// StreamCh returns the channel of the accepted streams.
func (b *limitedTransport) StreamCh() <-chan net.Conn { return b.streams }

// DialAddressTimeout gives up at Shutdown. The end of the pool waits for its joins, and a master's agent that restarts
// has no seconds of its lease to spare for a host that is off. The dial itself cannot be cancelled; it ends by its timeout.
func (b *limitedTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	var c net.Conn
	var err error
	dialled := make(chan struct{})
	go func() {
		c, err = b.NodeAwareTransport.DialAddressTimeout(a, timeout)
		select {
		case dialled <- struct{}{}:
		case <-b.ending:
			if err == nil {
				c.Close()
			}
		}
	}()
	select {
	case <-dialled:
		return c, err
	case <-b.ending:
		return nil, net.ErrClosed
	}
}

// Shutdown closes the transport. The one below waits until somebody has taken the stream that it
// has just accepted, so this one goes on taking streams until that one has ended.
func (b *limitedTransport) Shutdown() (err error) {
	b.once.Do(func() {
		close(b.ending)
		err = b.NodeAwareTransport.Shutdown()
		close(b.end)
		b.wg.Wait()
	})
	return err
}

// stream gives its place back when it is closed.
type stream struct {
	net.Conn
	closed func()
}

func (s *stream) Close() error {
	defer s.closed()
	return s.Conn.Close()
}
