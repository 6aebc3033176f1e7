package peer

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
)

// Presence tells what this host's connections have shown of a node since its start. A call that fails does not tell that.
type Presence int

const (
	Absent  Presence = iota // nothing, or something else is at its address
	Perhaps                 // something there has accepted a connection, and has not shown who it is
	Proven                  // the node has shown its certificate; it may still refuse this host
)

// presences holds the Presence of each node that is not Absent.
type presences struct {
	mu sync.Mutex
	of map[string]Presence
}

// note notes the newest sign of a node. A proof stays.
func (s *presences) note(node string, p Presence) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch was := s.of[node]; {
	case was == Proven, was == Absent && len(s.of) >= maxNodes:
	case p == Absent:
		delete(s.of, node)
	case s.of == nil:
		s.of = map[string]Presence{node: p}
	default:
		s.of[node] = p
	}
}

// Presence returns what is known of a node, from calls in both directions.
func (p *Port) Presence(node string) Presence {
	p.presences.mu.Lock()
	defer p.presences.mu.Unlock()
	return p.presences.of[node]
}

// mayBeMember reports whether a handshake that failed may have been with the right node: one that is slow, hangs
// up, or has changed its keys while this host was away. Another device at that address is none of these.
func mayBeMember(err error) bool {
	if _, broken := errors.AsType[*net.OpError](err); broken {
		return true
	}
	for _, cause := range []error{context.DeadlineExceeded, context.Canceled, io.EOF, io.ErrUnexpectedEOF, ErrUnknownCA, ErrOtherKey} {
		if errors.Is(err, cause) {
			return true
		}
	}
	return false
}
