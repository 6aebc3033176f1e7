package simulation

import (
	"cmp"
	"context"
	"io"
	"math"
	"net"
)

// offer is a listener for one connection.
type offer struct {
	net.Listener
	conns  chan net.Conn
	closed context.Context
	close  func()
}

func (o offer) Close() error {
	o.close()
	return nil
}

func (o offer) Accept() (net.Conn, error) {
	select {
	case conn := <-o.conns:
		return conn, nil
	case <-o.closed.Done():
		return nil, net.ErrClosed
	}
}

func (w *world) connsOf(ticket string) chan net.Conn {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.offers[ticket] == nil {
		w.offers[ticket] = make(chan net.Conn)
	}
	return w.offers[ticket]
}

func (w *world) listen(ticket string) (net.Listener, error) {
	closed, cancel := context.WithCancel(context.Background())
	return offer{conns: w.connsOf(ticket), closed: closed, close: cancel}, nil
}

func (w *world) dial(ctx context.Context, _, ticket string, request io.Reader) (io.ReadCloser, error) {
	here, there := net.Pipe()
	select {
	case w.connsOf(ticket) <- there:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	go io.Copy(here, request)
	limit := cmp.Or(w.breakAt, math.MaxInt)
	w.breakAt = 0
	return struct {
		io.Reader
		io.Closer
	}{io.LimitReader(here, int64(limit)), here}, nil
}
