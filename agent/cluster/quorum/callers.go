package quorum

import (
	"io"
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// Raft accepts any caller that has a higher raft term, and takes the log from it. So only voters may call it: another
// member could depose every arbiter, and make this node accept any entry.
//
// The connection of any other member is held unread until that member may call. Closing it would cost both hosts a TLS
// handshake for each attempt, and a former voter that does not know that it has lost its vote never stops trying.

const (
	// anyMemberAfter is the number of detection times without a leader after which a node lets other
	// members call as well: the voters may have changed while it was away.
	anyMemberAfter = 10
	// holdLimit is how long a connection is held unread. It is longer than a caller waits for an answer.
	holdLimit = time.Minute
)

// mayCall reports whether node may send raft calls to this node. Nobody may until another voter has confirmed that this
// node's store is not outdated (see [Quorum.Prove]). After that the voters may. So may any member if this node knows no
// servers or has not heard a leader for a long time, since the voters may have changed meanwhile.
func (t *transport) mayCall(node string) bool {
	r := t.raft.Load()
	if t.restrictions.unproven.Load() || r == nil {
		return false
	}
	servers := r.GetConfiguration().Configuration().Servers
	for _, s := range servers {
		if string(s.ID) == node && s.Suffrage == raft.Voter {
			return true
		}
	}
	lastContact := r.LastContact()
	if lastContact.Before(t.startedAt) {
		lastContact = t.startedAt
	}
	longWithoutLeader := r.State() != raft.Leader && time.Since(lastContact) > anyMemberAfter*t.times.detection
	return len(servers) == 0 || longWithoutLeader
}

// passAsVoter makes raft judge a request for a vote by the candidate's log alone, if that is longer than this node's.
// raft 1.8.0 refuses a candidate that is no voter in this node's configuration. But this node may have missed the
// entry that made it one, and only a leader can bring that entry. raft uses the ID for nothing but this check: the vote
// goes to the address.
func (t *transport) passAsVoter(candidate *raft.RPCHeader, lastIndex uint64) {
	r := t.raft.Load()
	if r == nil || lastIndex <= r.LastIndex() {
		return
	}
	for _, s := range r.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter {
			candidate.ID = []byte(s.ID)
			return
		}
	}
}

// admit waits, for up to holdLimit, until the node at the other end of conn may call raft. It returns false if conn is
// to be closed instead. Holding the connection spares both hosts a TLS handshake for each attempt. A connection that
// does not name its node does not wait: it is admitted unless this node's store may still be outdated.
func (t *transport) admit(conn net.Conn) bool {
	named, ok := conn.(interface{ Peer() string })
	if !ok {
		return !t.restrictions.unproven.Load()
	}
	node := named.Peer()
	if t.mayCall(node) {
		return true
	}
	// Only the newest connection of each node is held. Every held connection costs one of raft's read buffers, and
	// counts against the node's limit of connections on the port.
	replaced := make(chan struct{})
	if previous, held := t.heldConns.Swap(node, replaced); held {
		close(previous.(chan struct{}))
	}
	defer t.heldConns.CompareAndDelete(node, replaced)
	for begin := time.Now(); time.Since(begin) < holdLimit; {
		pause := t.times.detection
		if t.restrictions.unproven.Load() { // the proof comes soon, and an election may be waiting for this node
			pause = t.times.preVoteRetry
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

// Read blocks until the caller is admitted, and then reads from the connection. If the caller is refused, it returns
// io.EOF.
func (c acceptedConn) Read(b []byte) (int, error) {
	if !c.admitted() {
		return 0, io.EOF // raft closes the connection without logging an error
	}
	return c.Conn.Read(b)
}
