package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
)

// Limits for all clients.
const (
	maxSocketConns = 64
	maxTCPConns    = 32
	maxRemoteConns = 32
	closeTimeout   = 2 * time.Second // for running requests when the agent stops
	tcpRetry       = 5 * time.Second
)

// Config configures a [Server].
type Config struct {
	// Socket is the path of the unix socket; "" = none.
	Socket string
	// Group owns the socket together with root; its members are operators. "" = none. A group
	// that does not exist on this host is ignored.
	Group string
	// Others is the role of local users who are neither root nor in Group: NoAccess or
	// StatusOnly; "" = NoAccess.
	Others api.AccessRole
	// Event receives every change that somebody made or asked for. nil = not reported.
	Event func(api.Event)
	// Audit answers /v1/audit; nil = there is no such request.
	Audit func(context.Context) (api.Audit, error)
	// Doctor checks this host with the other members, and reports findings in turn; nil = there is no such request.
	Doctor func(ctx context.Context, report func(...api.Finding))
	// Days answers /v1/health/day; nil = there is no such request.
	Days func(context.Context) (api.Days, error)
	// Now returns the time of day in the cluster, which answers have in their Date header; nil = this host's.
	Now func() time.Time
	// Questions are those that features answer.
	Questions []Question
	// Streams has what answers each stream, by its path.
	Streams map[string]http.HandlerFunc
	// Pages serves `relevo web`; nil = there are no such requests.
	Pages api.Pages
	// Listen is the ip:port of the read-only listener; "" = off.
	Listen string
	// Node is this host's name in the cluster. The read-only listener answers requests for it,
	// for the host name, for localhost and for IP addresses; see isOwnHost.
	Node   string
	Source api.Source
	// Remote accepts the connections of clients with the certificate of an access. Grants knows
	// what each access allows. nil = no access from other hosts.
	Remote net.Listener
	Grants api.Grants
	Log    *slog.Logger
}

// Server answers requests on the socket, on the peer port and over TCP.
type Server struct {
	cfg    Config
	socket net.Listener

	mu     sync.Mutex
	tcpErr error
	tcp    net.Addr
}

// Listen opens the socket, so that clients can connect. It fails if another agent listens
// there. The caller must then call [Server.Run] or [Server.Close].
func Listen(cfg Config) (*Server, error) {
	if cfg.Socket == "" {
		return &Server{cfg: cfg}, nil
	}
	l, err := listenSocket(cfg.Socket, cfg.Group, cfg.Others.Includes(api.StatusOnly), cfg.Log)
	if err != nil {
		return nil, fmt.Errorf("listen on the socket %s: %w", cfg.Socket, err)
	}
	return &Server{cfg: cfg, socket: l}, nil
}

// Close removes the socket. It is for a server whose Run is never called.
func (s *Server) Close() error {
	if s.socket == nil {
		return nil
	}
	return s.socket.Close()
}

// TCPErr returns why the TCP listener is not open; nil if it is open or off.
func (s *Server) TCPErr() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tcpErr
}

// Addr returns the address of the TCP listener; nil while it is not open.
func (s *Server) Addr() net.Addr {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tcp
}

// Run answers requests until ctx ends. If the TCP port cannot be opened, Run tries again and
// the agent goes on: the address may come later, with DHCP.
func (s *Server) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	if s.socket != nil {
		g.Go(func() error {
			return s.serve(ctx, limitConns(s.socket, maxSocketConns), s.socketHandler(), withProcess)
		})
	}
	if s.cfg.Remote != nil {
		g.Go(func() error {
			return s.serve(ctx, limitConns(s.cfg.Remote, maxRemoteConns), bounded(s.guard(s.routes(), s.remoteCaller)), withRemote)
		})
	}
	if s.cfg.Listen != "" {
		g.Go(func() error { return s.runTCP(ctx) })
	}
	return g.Wait()
}

func (s *Server) runTCP(ctx context.Context) error {
	for {
		l, err := net.Listen("tcp", s.cfg.Listen)
		s.mu.Lock()
		before := s.tcpErr
		s.tcpErr = err
		if err == nil {
			s.tcp = l.Addr()
		}
		s.mu.Unlock()
		if err == nil {
			if before != nil {
				s.cfg.Log.Info("listening for metrics", "address", s.cfg.Listen)
			}
			return s.serve(ctx, limitConns(l, maxTCPConns), s.tcpHandler(), nil)
		}
		if before == nil {
			s.cfg.Log.Warn("no metrics yet: cannot listen", "address", s.cfg.Listen, "err", err)
		}
		if !wait.For(ctx, tcpRetry) {
			return nil
		}
	}
}

// serve answers requests on l until ctx ends, and returns when none is running any more.
func (s *Server) serve(ctx context.Context, l net.Listener, h http.Handler, connContext func(context.Context, net.Conn) context.Context) error {
	srv := &http.Server{
		Handler:           h,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      api.OrderTimeout + 5*time.Second,
		IdleTimeout:       60 * time.Second,
		MaxHeaderBytes:    api.MaxHeader,
		ConnContext:       connContext,
		ErrorLog:          slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelDebug),
	}
	done := make(chan error, 1)
	go func() { done <- srv.Serve(l) }()
	select {
	case err := <-done:
		return fmt.Errorf("answer on %s: %w", l.Addr(), err)
	case <-ctx.Done():
	}
	shut, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	if srv.Shutdown(shut) != nil {
		srv.Close()
	}
	if err := <-done; !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("answer on %s: %w", l.Addr(), err)
	}
	return nil
}

// limitConns closes connections beyond max at once. If they waited instead, idle clients could
// block all others.
func limitConns(l net.Listener, max int) net.Listener {
	return &limited{Listener: l, free: make(chan struct{}, max)}
}

type limited struct {
	net.Listener
	free chan struct{}
}

func (l *limited) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		select {
		case l.free <- struct{}{}:
			return &limitedConn{Conn: c, free: sync.OnceFunc(func() { <-l.free })}, nil
		default:
			c.Close()
		}
	}
}

type limitedConn struct {
	net.Conn
	free func()
}

func (c *limitedConn) Close() error {
	defer c.free()
	return c.Conn.Close()
}

// unwrap returns the connection below a limitedConn.
func unwrap(c net.Conn) net.Conn {
	if l, ok := c.(*limitedConn); ok {
		return l.Conn
	}
	return c
}
