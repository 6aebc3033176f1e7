package web

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	maxConns      = 128
	maxConnsPerIP = 24 // a browser opens six; a proxy on this board is not limited by it
	maxHeader     = 16 << 10
	writeLimit    = 30 * time.Second
)

// Serve answers with HTTPS on secure, and with HTTP on plain unless that is nil, until ctx ends.
func (s *Server) Serve(ctx context.Context, secure, plain net.Listener) error {
	srv := &http.Server{
		Handler: s, MaxHeaderBytes: maxHeader, ConnState: (&conns{open: map[net.Conn]netip.Addr{}}).count,
		ReadTimeout: 10 * time.Second, WriteTimeout: writeLimit, IdleTimeout: 30 * time.Second,
		ErrorLog: slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelDebug), // strangers must not fill the journal
	}
	// HTTP/1.1 alone: the limit of connections is then one of requests, too.
	config := &tls.Config{NextProtos: []string{"http/1.1"}, SessionTicketsDisabled: true, GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		st, err := s.identity.current(hello.Context())
		if err != nil {
			return nil, err
		}
		return st.tls, nil
	}}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return srv.Serve(tls.NewListener(redirectingListener{secure, s.identity}, config)) })
	if plain != nil {
		g.Go(func() error { return srv.Serve(plain) })
	}
	<-ctx.Done()
	srv.Close()
	if err := g.Wait(); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// conns closes connections beyond the limits, so that one device cannot keep the others out.
type conns struct {
	mu   sync.Mutex
	open map[net.Conn]netip.Addr
}

func (c *conns) count(conn net.Conn, state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch state {
	case http.StateClosed:
		delete(c.open, conn)
	case http.StateNew:
		from, same := addrPort(conn.RemoteAddr()).Addr(), 0
		for _, ip := range c.open {
			if ip == from {
				same++
			}
		}
		if len(c.open) >= maxConns || same >= maxConnsPerIP && !from.IsLoopback() {
			conn.Close()
			return
		}
		c.open[conn] = from
	}
}

func addrPort(a net.Addr) netip.AddrPort {
	at, _ := netip.ParseAddrPort(a.String())
	return at
}

// redirectingListener sends browsers that begin with HTTP to HTTPS on the same port. They do that with an
// announcement of _http._tcp, and with an address that a person types.
type redirectingListener struct {
	net.Listener
	identity *identity
}

func (l redirectingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &redirectingConn{Conn: c, identity: l.identity}, nil
}

type redirectingConn struct {
	net.Conn
	identity *identity
	begun    bool
}

// Read looks at the first bytes. It is called by the handshake, under its deadline.
func (c *redirectingConn) Read(p []byte) (int, error) {
	const handshake = 22 // the type of TLS's first record
	n, err := c.Conn.Read(p)
	if c.begun || n == 0 {
		return n, err
	}
	if c.begun = true; p[0] == handshake {
		return n, err
	}
	if _, err := http.ReadRequest(bufio.NewReader(io.MultiReader(bytes.NewReader(p[:n]), io.LimitReader(c.Conn, maxHeader)))); err != nil {
		return 0, err
	}
	// A session belongs to the address in its link, so the name that the browser asked for would not do.
	at := addrPort(c.LocalAddr())
	host := at.Addr().String()
	if st := c.identity.state.Load(); st != nil {
		host = certifiedHost(st.tls.Leaf, append([]string{host}, st.Page.Hosts...))
	}
	fmt.Fprintf(c.Conn, "HTTP/1.1 302 Found\r\nLocation: https://%s/\r\nContent-Length: 0\r\nConnection: close\r\n\r\n", net.JoinHostPort(host, strconv.Itoa(int(at.Port()))))
	return 0, io.EOF
}
