package etcd

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
)

// waitForStop returns when etcd begins to stop, or when ctx ends.
//
// An etcd that is told to stop waits up to seven seconds for its clients, which is longer than the lease, and a watch
// never ends by itself. But etcd closes idle connections at once. So waitForStop keeps an idle connection open, and
// takes it as the signal when that is closed and no new one can be made.
func (c *client) waitForStop(ctx context.Context) {
	for ctx.Err() == nil {
		if err := c.holdIdleConnection(ctx); err != nil {
			return
		}
	}
}

// holdIdleConnection opens a connection and leaves it idle. It returns nil when the connection is closed, and an
// error if etcd does not accept or answer it.
func (c *client) holdIdleConnection(ctx context.Context) error {
	conn, err := c.dial(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	// Only a connection that has had a request counts as idle.
	if _, err := fmt.Fprintf(conn, "GET /version HTTP/1.1\r\nHost: etcd\r\n\r\n"); err != nil {
		return err
	}
	in := bufio.NewReader(conn)
	resp, err := http.ReadResponse(in, nil)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, resp.Body)
	resp.Body.Close()
	if err != nil {
		return err
	}
	_, _ = in.ReadByte() // blocks until the connection is closed, so an error is expected
	return nil
}

// dial opens a connection to etcd outside the HTTP client's pool, with TLS if that is configured.
func (c *client) dial(ctx context.Context) (net.Conn, error) {
	u, err := url.Parse(c.url)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if c.tls != nil {
		return (&tls.Dialer{Config: c.tls}).DialContext(ctx, "tcp", u.Host)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", u.Host)
}
