package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"relevo.dev/relevo/agent/util/wait"
)

const (
	maxPacket = 64 << 10
	// receiveBuffer is what memberlist asks for. The kernel may grant less.
	receiveBuffer = 2 << 20
)

// network is the real transport: packets by UDP and streams by TCP, on one port. memberlist's own allocates maxPacket
// for each packet, which was half of an idle voter's garbage.
type network struct {
	tcp     *net.TCPListener
	udp     *net.UDPConn
	log     *slog.Logger
	packets chan *memberlist.Packet
	streams chan net.Conn
	closed  chan struct{}
	once    sync.Once
	readers sync.WaitGroup
}

// listen opens the port at the address bind.
func listen(bind string, port int, log *slog.Logger) (memberlist.NodeAwareTransport, error) {
	ip := net.ParseIP(bind)
	tcp, err := net.ListenTCP("tcp", &net.TCPAddr{IP: ip, Port: port})
	if err != nil {
		return nil, err
	}
	udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: ip, Port: port})
	if err != nil {
		return nil, errors.Join(err, tcp.Close())
	}
	_ = udp.SetReadBuffer(receiveBuffer) // a smaller one loses packets in a burst, which gossip repeats
	n := &network{tcp: tcp, udp: udp, log: log, packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), closed: make(chan struct{})}
	n.readers.Go(func() { n.repeat(n.accept) })
	buffer := make([]byte, maxPacket)
	n.readers.Go(func() { n.repeat(func() error { return n.receive(buffer) }) })
	return n, nil
}

// repeat calls read until Shutdown. It pauses after an error, such as a lack of file descriptors.
func (n *network) repeat(read func() error) {
	retry := wait.Backoff{First: 5 * time.Millisecond, Longest: time.Second}
	for {
		err := read()
		if err == nil {
			retry.Reset()
			continue
		}
		if errors.Is(err, net.ErrClosed) {
			return
		}
		pause := retry.Next()
		if pause == retry.First {
			n.log.Error("read from the gossip port", "err", err)
		}
		select {
		case <-n.closed:
			return
		case <-time.After(pause):
		}
	}
}

// accept passes the next stream on.
func (n *network) accept() error {
	c, err := n.tcp.Accept()
	if err != nil {
		return err
	}
	select {
	case n.streams <- c:
	case <-n.closed:
		c.Close()
	}
	return nil
}

// receive passes a copy of the next packet on. It drops an empty one, since memberlist expects a first byte.
func (n *network) receive(buffer []byte) error {
	size, from, err := n.udp.ReadFrom(buffer)
	if err != nil || size == 0 {
		return err
	}
	select {
	case n.packets <- &memberlist.Packet{Buf: bytes.Clone(buffer[:size]), From: from, Timestamp: time.Now()}:
	case <-n.closed:
	}
	return nil
}

// The other methods are those of [memberlist.NodeAwareTransport].

func (n *network) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	addr, err := netip.ParseAddr(ip)
	if err != nil {
		return nil, 0, fmt.Errorf("the address to advertise: %w", err)
	}
	return addr.Unmap().AsSlice(), port, nil
}

func (n *network) WriteTo(packet []byte, addr string) (time.Time, error) {
	to, err := net.ResolveUDPAddr("udp", addr)
	if err == nil {
		_, err = n.udp.WriteTo(packet, to)
	}
	return time.Now(), err
}

func (n *network) WriteToAddress(packet []byte, to memberlist.Address) (time.Time, error) {
	return n.WriteTo(packet, to.Addr)
}

func (n *network) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", addr, timeout)
}

func (n *network) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return n.DialTimeout(to.Addr, timeout)
}

func (n *network) PacketCh() <-chan *memberlist.Packet { return n.packets }

func (n *network) StreamCh() <-chan net.Conn { return n.streams }

func (n *network) Shutdown() (err error) {
	n.once.Do(func() {
		close(n.closed)
		err = errors.Join(n.tcp.Close(), n.udp.Close())
		n.readers.Wait()
	})
	return err
}
