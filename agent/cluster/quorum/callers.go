package quorum

import (
	"io"
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// Raft accepts any caller that has a higher raft term, and takes the log from it. So only voters
// may call it: another member could depose every arbiter, and make this node accept any entry.
//
// The connection of any other is held unread until it may call. Closing it would cost both hosts a TLS handshake for each
// attempt, and a voter that has missed the loss of its vote asks for ever.

const (
	// anyMemberAfter is the number of detection times without a leader after which a node lets other
	// members call as well: the voters may have changed while it was away.
	anyMemberAfter = 10
	// holdLimit is longer than a caller waits for an answer.
	holdLimit = time.Minute
)

// mayCall reports whether a node may call raft here.
func (t *transport) mayCall(node string) bool {
	r := t.raft.Load()
	if t.gate.unproven.Load() || r == nil {
		return false
	}
	servers := r.GetConfiguration().Configuration().Servers
	for _, s := range servers {
		if string(s.ID) == node && s.Suffrage == raft.Voter {
			return true
		}
	}
	heard := r.LastContact()
	if heard.Before(t.began) {
		heard = t.began
	}
	return len(servers) == 0 || r.State() != raft.Leader && time.Since(heard) > anyMemberAfter*t.times.detect
}

// admit waits until the node at the other end of c may call. False: c is to be closed.
func (t *transport) admit(c net.Conn) bool {
	from, ok := c.(interface{ Peer() string })
	if !ok {
		return !t.gate.unproven.Load()
	}
	node := from.Peer()
	if t.mayCall(node) {
		return true
	}
	// An older release opens one connection after the other, which would use up its places on the port.
	replaced := make(chan struct{})
	if older, held := t.held.Swap(node, replaced); held {
		close(older.(chan struct{}))
	}
	defer t.held.CompareAndDelete(node, replaced)
	for begin := time.Now(); time.Since(begin) < holdLimit; {
		pause := t.times.detect
		if t.gate.unproven.Load() { // that ends soon, and an election may be waiting for it
			pause = t.times.retry
		}
		select {
		case <-time.After(pause):
		case <-replaced:
			return false
		case <-t.closed:
			return false
		}
		if t.mayCall(node) {
			return true
		}
	}
	return false
}

// acceptedConn gives raft nothing to read before its caller is admitted.
type acceptedConn struct {
	net.Conn
	admitted func() bool
}

func (c acceptedConn) Read(b []byte) (int, error) {
	if !c.admitted() {
		return 0, io.EOF // raft closes it without a word
	}
	return c.Conn.Read(b)
}
