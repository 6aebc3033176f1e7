// Package hangup lets an HTTP request fail when its connection ends, although its body has not.
//
// net/http reports a failure or a cancellation only after its last read of the body has returned. A body that waits for
// the answer, as one direction of a conversation does, would hold the request for ever.
package hangup

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
)

// Conn is a connection that tells of its end. A transport has to dial these for [Guard].
type Conn interface {
	net.Conn
	// Life ends when the connection is closed, which net/http does at any failure.
	Life() context.Context
}

// Watch makes a [Conn] of a connection.
func Watch(c net.Conn) Conn {
	life, end := context.WithCancel(context.Background())
	return &watched{c, life, end}
}

type watched struct {
	net.Conn
	life context.Context
	end  context.CancelFunc
}

func (w *watched) Life() context.Context { return w.life }

func (w *watched) Close() error {
	defer w.end()
	return w.Conn.Close()
}

var errLost = errors.New("the connection was lost")

// Guard returns a request whose body fails when the connection ends. A read of the original body may then outlast it.
func Guard(req *http.Request) *http.Request {
	if req.Body == nil || req.Body == http.NoBody || req.GetBody != nil { // one in memory never waits
		return req
	}
	b := &body{source: req.Body}
	b.out, b.in = io.Pipe()
	open, closed := context.WithCancel(context.Background())
	b.closed = closed
	req = req.WithContext(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) {
		stop := context.AfterFunc(got.Conn.(Conn).Life(), func() { b.in.CloseWithError(errLost) })
		context.AfterFunc(open, func() { stop() }) // the connection may serve many more requests
	}}))
	req.Body = b
	return req
}

// body reads its source through a pipe, which can be broken.
type body struct {
	source io.ReadCloser
	in     *io.PipeWriter
	out    *io.PipeReader
	closed context.CancelFunc
	begin  sync.Once // a request that is never sent leaves its source unread
}

func (b *body) Read(p []byte) (int, error) {
	b.begin.Do(func() {
		go func() { // ends with the source, or with its next bytes after Close
			_, err := io.Copy(b.in, b.source)
			b.source.Close()
			b.in.CloseWithError(err)
		}()
	})
	return b.out.Read(p)
}

// Close does not wait for the source. If that is the body of a request that is being relayed, its Close reads to the end.
func (b *body) Close() error {
	b.closed()
	b.out.Close()
	b.begin.Do(func() { go b.source.Close() })
	return nil
}
