package peer

import (
	"context"
	"errors"
	"io"
	"net"
)

// Presence tells what is at the address of a node.
type Presence int

const (
	Absent  Presence = iota // nothing, or something that is not this node
	Perhaps                 // something accepts the connection, and does not show who it is
	Proven                  // the node has shown its certificate; it may still refuse this host
)

// Knock finds out whether a node is there. A call that fails does not tell that.
func (p *Port) Knock(ctx context.Context, node string) Presence {
	c, err := p.dial(ctx, node, ProtoHTTP)
	if err == nil {
		c.Close()
		return Proven
	}
	if h, ok := errors.AsType[handshakeError](err); ok && h.mayBeMember {
		return Perhaps
	}
	return Absent
}

// handshakeError is a failure after something has accepted the connection.
type handshakeError struct {
	error
	mayBeMember bool
}

func (e handshakeError) Unwrap() error { return e.error }

// mayBeMember reports whether a handshake that failed may have been with the right node: one that is slow, hangs
// up, or has changed its keys while this host was away. Another device at that address is none of these.
func mayBeMember(err error) bool {
	if _, broken := errors.AsType[*net.OpError](err); broken {
		return true
	}
	for _, cause := range []error{context.DeadlineExceeded, io.EOF, io.ErrUnexpectedEOF, ErrUnknownCA, ErrOtherKey} {
		if errors.Is(err, cause) {
			return true
		}
	}
	return false
}
