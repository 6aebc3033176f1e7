package peer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// Protocols of the members on the port, told apart by ALPN.
const (
	ProtoRaft = "relevo-raft/1" // raft's own protocol, see RaftLayer
	ProtoHTTP = "relevo-http/1" // HTTP/1.1: control and replication
)

// MaxBody limits the body of a request, and of a JSON answer, in bytes. A reader of a streamed
// answer sets its own limit.
const MaxBody = 1 << 20

// PortConfig holds the settings of a [Port].
type PortConfig struct {
	Identity *Identity
	// Listener takes the connections; nil = listen on Address (host:port, TCP).
	Listener net.Listener
	Address  string
	// Handler serves requests. It sees only authenticated nodes; [NodeOf] returns the sender.
	// Reading a request's body fails after MaxBody bytes. nil = every request gets 404.
	Handler http.Handler
	// Uploads lists the paths whose handlers limit the body themselves.
	Uploads []string
	// Authorize decides about every request, before it is carried out; nil = only servers may make any.
	Authorize func(c Call) error
	// OfServers reports whether only servers answer a path, so that this host sends it to no other; nil = of none.
	OfServers func(path string) bool
	// Dial opens a plain connection; nil = TCP.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Resolve returns the present address of a node's port, as host:port. It must be quick.
	Resolve func(node string) (hostport string, err error)
	// Join answers a host that asks to be let in. The host has proved nothing yet. nil = hosts
	// cannot ask.
	Join func(ctx context.Context, r *JoinRequest) JoinReply
	// Why returns what there is to say about the removal of node, which showed key (a [KeySum]);
	// nil = nodes cannot ask.
	Why func(node string, key []byte) Verdict
	// Domains answers other domains; nil = they are refused.
	Domains DomainServer
	// Friend reports whether an IP address is a member's. Handshakes from there have places of
	// their own, which no other address can take. It must be quick. nil = no address is.
	Friend func(ip string) bool
	// Heard is told of each node that has connected and authenticated. It must be quick. It may be nil.
	Heard func(node string)
	Log   *slog.Logger
}

// Port is the one port on which an agent is reached by the others, and through which it calls them.
type Port struct {
	cfg       PortConfig
	raft      *RaftLayer
	clients   *clientListener
	server    *http.Server
	limits    *admission
	lastIPs   lastIPs
	presences presences
	refusals  refusalLog
	// refusing holds the node that refused this host, see [Port.Refusing].
	refusing atomic.Pointer[string]
	// unknownCA holds the last moment at which a host of this cluster showed an unknown CA, see
	// [Port.MissedCA].
	unknownCA atomic.Pointer[time.Time]

	handlers sync.WaitGroup  // that run, and work that outlives its caller; none begins once the port is closed
	life     context.Context // ends when the port is closed
	end      context.CancelFunc

	mu         sync.Mutex
	closed     bool
	open       map[net.Conn]remote        // the plain connections below TLS, in both directions
	transports map[string]*http.Transport // by node
	handshakes map[route]*handshake       // the newest unfinished one of this host's calls
	spares     map[route]chan net.Conn    // see dialOrInherit
	late       map[string]int             // answers that outlive their callers, by node
	shunned    map[string]time.Time       // end of the refusal, by node
	lowRanks   map[string]Rank            // of the nodes whose last certificate was no server's
}

// Listen opens the port. It accepts nothing before [Port.Run]. The caller must call Run or
// [Port.Close].
func Listen(cfg PortConfig) (*Port, error) {
	if cfg.Identity == nil || cfg.Log == nil || cfg.Resolve == nil {
		return nil, errors.New("open the peer port: identity, log and resolve are needed")
	}
	if cfg.Dial == nil {
		cfg.Dial = dialTCP
	}
	if cfg.Handler == nil {
		cfg.Handler = http.NotFoundHandler()
	}
	if cfg.Listener == nil {
		l, err := net.Listen("tcp", cfg.Address)
		if err != nil {
			return nil, fmt.Errorf("open the peer port %s: %w; does another agent run, or does the address belong to another host?", cfg.Address, err)
		}
		cfg.Listener = l
	}
	p := &Port{cfg: cfg, limits: newAdmission(maxConns, cfg.Friend), open: map[net.Conn]remote{}, transports: map[string]*http.Transport{}, lowRanks: map[string]Rank{},
		handshakes: map[route]*handshake{}, spares: map[route]chan net.Conn{}, late: map[string]int{}}
	p.life, p.end = context.WithCancel(context.Background())
	p.raft = &RaftLayer{port: p, accepted: make(chan net.Conn), done: make(chan struct{})}
	p.clients = &clientListener{addr: cfg.Listener.Addr(), conns: make(chan net.Conn), done: make(chan struct{})}
	p.server = &http.Server{
		Handler:           http.HandlerFunc(p.serveUnlessClosed),
		ReadHeaderTimeout: lateLimit, // counts from the handshake, which may have outlived its caller
		IdleTimeout:       5 * time.Minute,
		MaxHeaderBytes:    8 << 10,
		ErrorLog:          slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			pc := c.(*peerConn)
			return context.WithValue(context.WithValue(ctx, nodeKey{}, pc.node), certKey{}, pc.cert)
		},
	}
	return p, nil
}

// Addr returns the address on which the port listens.
func (p *Port) Addr() net.Addr { return p.cfg.Listener.Addr() }

// Run accepts connections until ctx ends. It returns when all connections of the port are closed,
// raft's included, and all handlers have returned; the contexts of their requests end. An error
// means that the port cannot go on.
func (p *Port) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	web := &chanListener{addr: p.Addr(), conns: make(chan net.Conn), done: make(chan struct{})}
	// Requests end with the port, even those whose client will never end them. But their
	// connections are closed first: otherwise a handler that gives up could still send an answer
	// that looks complete.
	requests, endRequests := context.WithCancel(context.WithoutCancel(ctx))
	p.server.BaseContext = func(net.Listener) context.Context { return requests }
	all.Go(func() { p.server.Serve(web) })
	all.Go(func() {
		<-ctx.Done()
		close(web.done)
		p.Close()
		endRequests()
		// Not for the connections: net/http keeps one whose request was cut off for half a second more,
		// and a master's lease is running out.
		p.handlers.Wait()
	})
	retry := wait.Backoff{First: 5 * time.Millisecond, Longest: time.Second}
	for {
		c, err := p.cfg.Listener.Accept()
		switch {
		case ctx.Err() != nil:
			if err == nil {
				c.Close()
			}
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("accept on the peer port %s: %w", p.Addr(), err)
		case err != nil:
			// Most likely there are no file descriptors left: that passes.
			pause := retry.Next()
			if pause == retry.First {
				p.cfg.Log.Error("accept on the peer port", "err", err)
			}
			wait.For(ctx, pause)
			continue
		}
		retry.Reset()
		at, err := p.limits.acquire(c)
		if err != nil {
			c.Close() // a member tries again
			p.refusals.warn(p.cfg.Log, "refused a connection to the peer port", c.RemoteAddr(), err)
			continue
		}
		all.Go(func() { p.serveConn(ctx, c, at, web) })
	}
}

func (p *Port) serveUnlessClosed(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		panic(http.ErrAbortHandler) // to return would answer 200
	}
	p.handlers.Add(1)
	p.mu.Unlock()
	defer p.handlers.Done()
	r, cancel := withCallersDeadline(r)
	defer cancel()
	p.serveRequest(w, r)
}

// Close closes the listener and every connection.
func (p *Port) Close() error {
	p.mu.Lock()
	p.closed = true
	conns := p.open
	p.open = map[net.Conn]remote{}
	callers := p.transports
	p.transports = map[string]*http.Transport{}
	p.mu.Unlock()
	err := p.cfg.Listener.Close()
	p.raft.Close()
	p.clients.Close()
	// Close the plain connections first: TLS would send a farewell, for up to 5 s on a full socket.
	for c := range conns {
		c.Close()
	}
	p.end()
	p.server.Close()
	for _, t := range callers {
		t.CloseIdleConnections()
	}
	return err
}

// serveConn does the handshake and passes the connection on to the part that serves its protocol.
func (p *Port) serveConn(ctx context.Context, c net.Conn, at *slot, web *chanListener) {
	if !p.track(c) {
		c.Close()
		at.release()
		return
	}
	setTimeouts(c)
	tc := tls.Server(c, p.acceptTLS())
	pc := &peerConn{Conn: tc, closed: sync.OnceFunc(func() { p.untrack(c); at.release() })}
	err := p.authenticate(ctx, tc, pc, at)
	if err == nil && tc.ConnectionState().NegotiatedProtocol == ProtoJoin {
		if err := p.serveJoin(ctx, tc, at); err != nil && ctx.Err() == nil {
			p.refusals.warn(p.cfg.Log, "a host was not let in", c.RemoteAddr(), err)
		}
		pc.Close()
		return
	}
	if err == nil && tc.ConnectionState().NegotiatedProtocol == ProtoWhy {
		if err := p.serveWhy(tc, at); err != nil && ctx.Err() == nil {
			p.refusals.warn(p.cfg.Log, "a node was not told why it is refused", c.RemoteAddr(), err)
		}
		pc.Close()
		return
	}
	if err == nil && tc.ConnectionState().NegotiatedProtocol == ProtoDomain {
		p.serveDomain(ctx, tc, at)
		pc.Close()
		return
	}
	if err == nil && !p.setRemote(c, pc.node, pc.cert) {
		err = net.ErrClosed
	}
	if err != nil {
		c.Close()
		pc.closed()
		if ctx.Err() == nil && !errors.Is(err, io.EOF) { // a voter's probe only connects
			p.noteRejected(err)
			p.refusals.warn(p.cfg.Log, "refused a connection to the peer port", c.RemoteAddr(), err)
		}
		return
	}
	to, done := web.conns, web.done
	var conn net.Conn = pc
	switch tc.ConnectionState().NegotiatedProtocol {
	case ProtoRaft:
		to, done = p.raft.accepted, p.raft.done
	case ProtoClient:
		to, done = p.clients.conns, p.clients.done
		conn = &clientConn{pc, pc.access}
	}
	select {
	case to <- conn:
	case <-done:
		pc.Close()
	case <-ctx.Done():
		pc.Close()
	case <-time.After(handshakeTimeout): // raft is not running
		pc.Close()
	}
}

// authenticate authenticates the peer and takes a place for it.
func (p *Port) authenticate(ctx context.Context, tc *tls.Conn, pc *peerConn, at *slot) error {
	limit := handshakeTimeout
	if at.fromMember {
		limit = lateLimit
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := tc.HandshakeContext(ctx); err != nil {
		if ctx.Err() != nil {
			return fmt.Errorf("no handshake within %s", limit)
		}
		return err
	}
	s := tc.ConnectionState()
	if s.NegotiatedProtocol == "" {
		return errors.New("it speaks none of relevo's protocols")
	}
	if s.NegotiatedProtocol == ProtoClient {
		x, err := p.cfg.Identity.clientAccess(s)
		if err != nil {
			return err
		}
		pc.access = x
		return at.promoteClient(x)
	}
	if s.NegotiatedProtocol == ProtoJoin || s.NegotiatedProtocol == ProtoWhy || s.NegotiatedProtocol == ProtoDomain {
		return nil
	}
	node, err := p.cfg.Identity.peerNode(s)
	if err != nil {
		return err
	}
	if p.Shunned(node) {
		return fmt.Errorf("%s: %w", node, errShunned)
	}
	if err := p.authorizeConn(node, s.NegotiatedProtocol, s.PeerCertificates[0]); err != nil {
		return err
	}
	pc.node, pc.cert = node, s.PeerCertificates[0]
	p.noteAddress(node, tc.RemoteAddr())
	return at.promote(node)
}

// peerConn is an authenticated connection.
type peerConn struct {
	net.Conn
	plain  net.Conn        // below TLS, if this host has dialled
	life   context.Context // likewise
	node   string
	access Access            // of a client, which has no node
	cert   *x509.Certificate // that the node showed
	closed func()
}

// Life implements [hangup.Conn].
func (c *peerConn) Life() context.Context { return c.life }

// Peer returns the node at the other end, as its certificate names it.
func (c *peerConn) Peer() string { return c.node }

func (c *peerConn) Close() error {
	defer c.closed()
	return c.Conn.Close()
}

type nodeKey struct{}
type certKey struct{}

// CertOf returns the certificate that the sender of a request showed; nil outside the port.
func CertOf(ctx context.Context) *x509.Certificate {
	c, _ := ctx.Value(certKey{}).(*x509.Certificate)
	return c
}

// NodeOf returns the node that sent a request, as its certificate names it; "" outside the port.
func NodeOf(r *http.Request) string {
	n, _ := r.Context().Value(nodeKey{}).(string)
	return n
}

// chanListener is a listener for connections that were accepted elsewhere.
type chanListener struct {
	addr  net.Addr
	conns chan net.Conn
	done  chan struct{}
}

func (l *chanListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}
func (l *chanListener) Close() error   { return nil }
func (l *chanListener) Addr() net.Addr { return l.addr }
