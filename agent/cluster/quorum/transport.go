package quorum

import (
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// poolSize is the number of idle connections to keep to one voter: one for the heartbeats, one for
// the log.
const poolSize = 2

// transport is raft.NetworkTransport with changes that are explained at each method.
type transport struct {
	*raft.NetworkTransport
	node                 string
	stream               *trackedStream
	startedAt            time.Time
	times                timings
	election             *election
	heartbeats           heartbeats
	restrictions         *restrictions
	raft                 atomic.Pointer[raft.Raft] // nil until raft has started
	offeredSnapshotIndex atomic.Uint64             // the last index of the newest snapshot that an arbiter has sent
	heldConns            sync.Map                  // by node, a channel that ends the wait of its connection in admit
	voteCalls            sync.Map                  // by server, a channel that is full while a request for its vote is under way
	calls                chan raft.RPC
	closed               chan struct{}
	closeOnce            sync.Once
	forwarding           sync.WaitGroup
}

func newTransport(node string, stream raft.StreamLayer, times timings, limits *restrictions, log hclog.Logger) *transport {
	tracked := &trackedStream{StreamLayer: stream, conns: map[*trackedConn]struct{}{}}
	t := &transport{
		node:         node,
		stream:       tracked,
		times:        times,
		restrictions: limits,
		startedAt:    time.Now(),
		election:     newElection(node, times.preVotePending),
		calls:        make(chan raft.RPC),
		closed:       make(chan struct{}),
	}
	tracked.admit = t.admit
	t.NetworkTransport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: tracked, MaxPool: poolSize, Timeout: times.rpc, Logger: log,
		// Pipelining would cost a connection and two goroutines for each voter, for an entry or two
		// a day.
		MaxRPCsInFlight: 1,
	})
	t.forwarding.Go(t.forwardCalls)
	return t
}

// LocalAddr returns the node's name. Names serve as addresses, which the caller's Dial resolves, so
// that a new DHCP lease does not change the configuration.
func (t *transport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(t.node) }

// SetHeartbeatHandler does nothing, on purpose. With a handler raft 1.8.0 processes heartbeats
// beside its main loop, and both change the raft term: a term can go back, or change during a
// leader's decision (hashicorp/raft issue 695, a safety violation; Confirm relies on terms that
// only grow, too). Without it heartbeats go through the main loop like every other call. The price:
// a voter whose disk stalls in an append does not answer heartbeats meanwhile.
func (t *transport) SetHeartbeatHandler(func(raft.RPC)) {}

// RequestPreVote sends a pre-vote request when no other node is standing for election, and repeats it after a refusal
// for up to one election timeout; see [election]. A node that may not vote or whose disk has failed does not ask. A
// node that is unreachable or has a full disk asks late, so that others win.
func (t *transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if !t.restrictions.mayVote() {
		return errNoVote
	}
	if t.restrictions.diskFailed.Load() {
		return errDiskFailed
	}
	if t.restrictions.unfit() && !t.sleep(t.times.detection/2) {
		return raft.ErrTransportShutdown
	}
	for start := time.Now(); ; {
		for wait := t.election.takeTurn(id); wait > 0; wait = t.election.takeTurn(id) {
			if !t.sleep(wait) {
				return raft.ErrTransportShutdown
			}
		}
		var answer raft.RequestPreVoteResponse
		err := t.requestOneAtATime(id, func() error { return t.NetworkTransport.RequestPreVote(id, target, args, &answer) })
		answer.Granted = t.election.noteAnswer(id, err == nil && answer.Granted)
		*resp = answer
		if err != nil || answer.Granted || answer.Term > args.Term || time.Since(start) > t.times.detection || !t.standsForElection(args.Term) {
			return err
		}
		if !t.sleep(t.times.preVoteRetry) {
			return raft.ErrTransportShutdown
		}
	}
}

// standsForElection reports whether this node is still collecting pre-votes for the given raft term, which is one above
// its current term.
func (t *transport) standsForElection(term uint64) bool {
	r := t.raft.Load()
	return r != nil && r.State() == raft.Candidate && r.CurrentTerm()+1 == term
}

// sleep waits for d. It returns false if the transport was closed meanwhile.
func (t *transport) sleep(d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-t.closed:
		return false
	}
}

// Consumer returns the channel of incoming calls for raft.
func (t *transport) Consumer() <-chan raft.RPC { return t.calls }

// forwardCalls passes incoming calls on to raft until the transport closes. It refuses three kinds itself: requests for
// a vote while this node may not vote, pre-vote requests that would split the vote (see [election]), and a transfer of
// the arbiter's role while this node is unreachable or its disk is full. It also notes the index of an incoming
// snapshot, for [Quorum.ReserveRoom].
func (t *transport) forwardCalls() {
	for {
		var call raft.RPC
		select {
		case call = <-t.NetworkTransport.Consumer():
		case <-t.closed:
			return
		}
		if t.restrictions.refuseVoteCall(call) {
			continue
		}
		switch request := call.Command.(type) {
		case *raft.RequestPreVoteRequest:
			if !t.isBehind(request) && !t.election.mayPass(raft.ServerID(request.ID)) {
				call.Respond(&raft.RequestPreVoteResponse{Term: request.Term}, nil)
				continue
			}
			t.passAsVoter(&request.RPCHeader, request.LastLogIndex)
		case *raft.RequestVoteRequest:
			t.passAsVoter(&request.RPCHeader, request.LastLogIndex)
		case *raft.TimeoutNowRequest:
			if t.restrictions.unfit() {
				call.Respond(&raft.TimeoutNowResponse{}, errUnfit)
				continue
			}
		case *raft.InstallSnapshotRequest:
			t.offeredSnapshotIndex.Store(request.LastLogIndex)
		}
		select {
		case t.calls <- call:
		case <-t.closed:
			return
		}
	}
}

// isBehind reports whether the sender of a pre-vote request lacks committed entries, so that raft will refuse it. This
// node does not hold its own requests back for such a sender: one that takes no connections never catches up, asks for
// ever, and would delay the nodes that can win.
func (t *transport) isBehind(asker *raft.RequestPreVoteRequest) bool {
	r := t.raft.Load()
	return r != nil && asker.LastLogIndex < r.CommitIndex()
}

// RequestVote asks a voter for its vote, unless this node may not vote or its disk has failed. It retries on a stale
// connection; asking twice for the same vote does no harm.
func (t *transport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if !t.restrictions.mayVote() {
		return errNoVote
	}
	if t.restrictions.diskFailed.Load() {
		return errDiskFailed
	}
	return t.requestOneAtATime(id, func() error { return t.NetworkTransport.RequestVote(id, target, args, resp) })
}

// requestOneAtATime runs call, which asks a server for a vote or a pre-vote, when no other such call to that server is
// under way. Raft begins an election without waiting for the answers of the last one, and each request would open
// another connection to a slow voter.
func (t *transport) requestOneAtATime(id raft.ServerID, call func() error) error {
	entry, _ := t.voteCalls.LoadOrStore(id, make(chan struct{}, 1))
	busy := entry.(chan struct{})
	select {
	case busy <- struct{}{}:
		defer func() { <-busy }()
		return t.retryOnStaleConn(call)
	case <-time.After(t.times.rpc):
		return fmt.Errorf("%s has not answered the last question yet", id)
	case <-t.closed:
		return raft.ErrTransportShutdown
	}
}

// TimeoutNow tells a voter to stand for election at once. It does not wait for a late answer, because raft accepts no
// entry until this call returns.
func (t *transport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	var answer raft.TimeoutNowResponse
	done := make(chan error, 1)
	go func() { done <- t.NetworkTransport.TimeoutNow(id, target, args, &answer) }() // Close ends it
	select {
	case err := <-done:
		*resp = answer
		return err
	case <-time.After(t.times.rpc):
		return fmt.Errorf("%s has not answered within %v", id, t.times.rpc)
	}
}

// retryOnStaleConn runs call, and repeats it if it fails quickly, once for each pooled connection that may be stale.
func (t *transport) retryOnStaleConn(call func() error) error {
	start := time.Now()
	var err error
	for range poolSize + 1 {
		if err = call(); err == nil || time.Since(start) > t.times.preVoteRetry {
			return err
		}
	}
	return err
}

// Close ends the listener, every connection, and every waiting call. raft.NetworkTransport alone
// would leave accepted connections, and the goroutines that read from them, until the other side
// closes them.
func (t *transport) Close() error {
	t.closeOnce.Do(func() { close(t.closed) })
	err := t.NetworkTransport.Close()
	t.stream.closeConns()
	t.forwarding.Wait()
	return err
}

// trackedStream keeps a list of its open connections, so that closeConns can close them all.
type trackedStream struct {
	raft.StreamLayer
	admit  func(net.Conn) bool
	mu     sync.Mutex
	conns  map[*trackedConn]struct{}
	closed bool
}

// trackedConn removes itself from the list of its stream when it is closed.
type trackedConn struct {
	net.Conn
	owner *trackedStream
}

func (c *trackedConn) Close() error {
	c.owner.mu.Lock()
	delete(c.owner.conns, c)
	c.owner.mu.Unlock()
	return c.Conn.Close()
}

// track takes the result of a Dial or an Accept, and adds the connection to the list. After closeConns it closes the
// connection instead.
func (s *trackedStream) track(conn net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = conn.Close()
		return nil, net.ErrClosed
	}
	c := &trackedConn{Conn: conn, owner: s}
	s.conns[c] = struct{}{}
	return c, nil
}

// Accept returns the next incoming connection. Its first Read blocks until the caller is admitted; see callers.go.
func (s *trackedStream) Accept() (net.Conn, error) {
	conn, err := s.StreamLayer.Accept()
	if err != nil {
		return nil, err
	}
	return s.track(acceptedConn{conn, sync.OnceValue(func() bool { return s.admit(conn) })}, nil)
}

func (s *trackedStream) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return s.track(s.StreamLayer.Dial(to, timeout))
}

// closeConns closes all connections, and makes the stream refuse new ones.
func (s *trackedStream) closeConns() {
	s.mu.Lock()
	s.closed = true
	conns := s.conns
	s.conns = map[*trackedConn]struct{}{}
	s.mu.Unlock()
	for c := range conns {
		_ = c.Conn.Close()
	}
}
