package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"
)

// RaftLayer carries raft's connections. A node's address in it is its name. Only the type of Dial's
// address differs from raft.StreamLayer.
type RaftLayer struct {
	port     *Port
	accepted chan net.Conn
	once     sync.Once
	done     chan struct{}
}

// RaftLayer returns the port's layer for raft. It ends with the port.
func (p *Port) RaftLayer() *RaftLayer { return p.raft }

// Accept waits for a connection; after Close it returns [net.ErrClosed]. The caller is an
// authenticated node of the cluster, but not necessarily a voter: the connection's method Peer
// returns its name.
func (l *RaftLayer) Accept() (net.Conn, error) {
	select {
	case c := <-l.accepted:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

// Close ends Accept and refuses later connections.
func (l *RaftLayer) Close() error {
	l.once.Do(func() { close(l.done) })
	return nil
}

// Addr returns this node's name.
func (l *RaftLayer) Addr() net.Addr { return nodeAddr(l.port.cfg.Identity.node) }

// Dial connects to node. It fails if another node answers.
func (l *RaftLayer) Dial(node string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c, err := l.port.dialOrInherit(ctx, node, ProtoRaft)
	if err != nil {
		return nil, fmt.Errorf("raft: %w", err)
	}
	return &raftConn{peerConn: c.(*peerConn), recheck: timeout}, nil
}

// raftConn waits beyond raft's deadline for the answer of a slow host, since raft closes a connection that times out.
type raftConn struct {
	*peerConn
	recheck time.Duration
	sent    time.Time
}

func (c *raftConn) Write(b []byte) (int, error) {
	c.sent = time.Now()
	return c.peerConn.Write(b)
}

func (c *raftConn) Read(b []byte) (int, error) {
	for {
		n, err := c.peerConn.Read(b)
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) || stalled(c.plain) || time.Since(c.sent) >= lateLimit {
			return n, err
		}
		if err := c.SetReadDeadline(time.Now().Add(c.recheck)); err != nil {
			return 0, err
		}
	}
}

type nodeAddr string

func (nodeAddr) Network() string  { return "relevo" }
func (a nodeAddr) String() string { return string(a) }
