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
	node       string
	stream     *ownedStream
	began      time.Time
	times      timings
	election   *election
	heartbeats heartbeats
	gate       *gate
	raft       atomic.Pointer[raft.Raft] // nil until raft has started
	offered    atomic.Uint64             // the last entry of the newest snapshot that an arbiter has sent
	held       sync.Map                  // by node, a channel that ends the wait of its connection in admit
	asking     sync.Map                  // by server, a channel that is full while it is asked for a vote
	calls      chan raft.RPC
	closed     chan struct{}
	once       sync.Once
	pumping    sync.WaitGroup
}

func newTransport(node string, stream raft.StreamLayer, times timings, gate *gate, log hclog.Logger) *transport {
	owned := &ownedStream{StreamLayer: stream, conns: map[*ownedConn]struct{}{}}
	t := &transport{
		node: node, stream: owned, times: times, gate: gate, began: time.Now(), election: newElection(node, times.hold),
		calls: make(chan raft.RPC), closed: make(chan struct{}),
	}
	owned.admit = t.admit
	t.NetworkTransport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: owned, MaxPool: poolSize, Timeout: times.rpc, Logger: log,
		// Pipelining would cost a connection and two goroutines for each voter, for an entry or two
		// a day.
		MaxRPCsInFlight: 1,
	})
	t.pumping.Go(t.pump)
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

// RequestPreVote asks when it is this node's turn, and asks again after a refusal; see election. If
// a pooled connection was stale it tries again at once.
func (t *transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if !t.gate.votes() {
		return errNoVote
	}
	if t.gate.abstains.Load() {
		return errAbstains
	}
	if t.gate.unfit() && !t.sleep(t.times.detect/2) {
		return raft.ErrTransportShutdown
	}
	for start := time.Now(); ; {
		for wait := t.election.turn(id); wait > 0; wait = t.election.turn(id) {
			if !t.sleep(wait) {
				return raft.ErrTransportShutdown
			}
		}
		var answer raft.RequestPreVoteResponse
		err := t.ask(id, func() error { return t.NetworkTransport.RequestPreVote(id, target, args, &answer) })
		answer.Granted = t.election.answered(id, err == nil && answer.Granted)
		*resp = answer
		if err != nil || answer.Granted || answer.Term > args.Term || time.Since(start) > t.times.detect || !t.standing(args.Term) {
			return err
		}
		if !t.sleep(t.times.retry) {
			return raft.ErrTransportShutdown
		}
	}
}

// standing reports whether this node still stands for election in a raft term.
func (t *transport) standing(term uint64) bool {
	r := t.raft.Load()
	return r != nil && r.State() == raft.Candidate && r.CurrentTerm()+1 == term
}

// sleep waits for d. False: the transport was closed meanwhile.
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

// pump passes calls on to raft, except for pre-votes that are out of turn, for all that needs a vote
// which this node does not have, and for the arbiter's role while it is unfit.
func (t *transport) pump() {
	for {
		var call raft.RPC
		select {
		case call = <-t.NetworkTransport.Consumer():
		case <-t.closed:
			return
		}
		if t.gate.withhold(call) {
			continue
		}
		switch c := call.Command.(type) {
		case *raft.RequestPreVoteRequest:
			if !t.isBehind(c) && !t.election.mayPass(raft.ServerID(c.ID)) {
				call.Respond(&raft.RequestPreVoteResponse{Term: c.Term}, nil)
				continue
			}
		case *raft.TimeoutNowRequest:
			if t.gate.unfit() {
				call.Respond(&raft.TimeoutNowResponse{}, errUnfit)
				continue
			}
		case *raft.InstallSnapshotRequest:
			t.offered.Store(c.LastLogIndex)
		}
		select {
		case t.calls <- call:
		case <-t.closed:
			return
		}
	}
}

// isBehind reports whether a node lacks entries that are agreed on, so that raft refuses it. It gets no turn: one that
// cannot be called asks for ever, and would hold back those that can win.
func (t *transport) isBehind(asker *raft.RequestPreVoteRequest) bool {
	r := t.raft.Load()
	return r != nil && asker.LastLogIndex < r.CommitIndex()
}

// RequestVote retries like RequestPreVote; asking twice for the same vote does no harm.
func (t *transport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if !t.gate.votes() {
		return errNoVote
	}
	if t.gate.abstains.Load() {
		return errAbstains
	}
	return t.ask(id, func() error { return t.NetworkTransport.RequestVote(id, target, args, resp) })
}

// ask makes one call for a vote at a time. Raft begins an election without waiting for the answers of the last one,
// and each would take another connection to a slow voter.
func (t *transport) ask(id raft.ServerID, call func() error) error {
	entry, _ := t.asking.LoadOrStore(id, make(chan struct{}, 1))
	busy := entry.(chan struct{})
	select {
	case busy <- struct{}{}:
		defer func() { <-busy }()
		return t.again(call)
	case <-time.After(t.times.rpc):
		return fmt.Errorf("%s has not answered the last question yet", id)
	case <-t.closed:
		return raft.ErrTransportShutdown
	}
}

// TimeoutNow does not wait for a late answer, since raft takes no entry until it returns.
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

// again repeats a call that failed quickly, as often as there may be stale connections.
func (t *transport) again(call func() error) error {
	start := time.Now()
	var err error
	for range poolSize + 1 {
		if err = call(); err == nil || time.Since(start) > t.times.retry {
			return err
		}
	}
	return err
}

// Close ends the listener, every connection, and every waiting call. raft.NetworkTransport alone
// would leave accepted connections, and the goroutines that read from them, until the other side
// closes them.
func (t *transport) Close() error {
	t.once.Do(func() { close(t.closed) })
	err := t.NetworkTransport.Close()
	t.stream.closeConns()
	t.pumping.Wait()
	return err
}

// ownedStream keeps a list of its open connections.
type ownedStream struct {
	raft.StreamLayer
	admit  func(net.Conn) bool
	mu     sync.Mutex
	conns  map[*ownedConn]struct{}
	closed bool
}

type ownedConn struct {
	net.Conn
	owner *ownedStream
}

func (c *ownedConn) Close() error {
	c.owner.mu.Lock()
	delete(c.owner.conns, c)
	c.owner.mu.Unlock()
	return c.Conn.Close()
}

// own adds a connection to the list.
func (s *ownedStream) own(conn net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = conn.Close()
		return nil, net.ErrClosed
	}
	c := &ownedConn{Conn: conn, owner: s}
	s.conns[c] = struct{}{}
	return c, nil
}

func (s *ownedStream) Accept() (net.Conn, error) {
	conn, err := s.StreamLayer.Accept()
	if err != nil {
		return nil, err
	}
	return s.own(acceptedConn{conn, sync.OnceValue(func() bool { return s.admit(conn) })}, nil)
}

func (s *ownedStream) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return s.own(s.StreamLayer.Dial(to, timeout))
}

func (s *ownedStream) closeConns() {
	s.mu.Lock()
	s.closed = true
	conns := s.conns
	s.conns = map[*ownedConn]struct{}{}
	s.mu.Unlock()
	for c := range conns {
		_ = c.Conn.Close()
	}
}
