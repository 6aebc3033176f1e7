package peer

import (
	"context"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// A handshake costs as much as forty calls. If callers hung up at their deadlines and dialled again, a host that is
// late once would never catch up. So a caller returns at its deadline, but its handshake is finished and its answer is
// read, and the connection serves the next call. The kernel tells a slow host from a dead one, see [stalled].

const (
	// lateLimit is how long a handshake or an answer of a slow member may take.
	lateLimit = 30 * time.Second
	// maxLate limits the answers of one node for which nobody waits, so that a hung handler cannot take all connections.
	maxLate = maxToNode / 3
	// turnRecheck is the time between two looks whether the handshake ahead has stalled.
	turnRecheck = 250 * time.Millisecond
	// poolDelay is the time that net/http gets to pass a new connection to a caller that waits for one.
	poolDelay = 20 * time.Millisecond
	// waitHeader tells for how many milliseconds the caller waits.
	waitHeader = "Relevo-Wait"
	// waitMargin lets the caller time out before the handler does, so that it always gets the same error.
	waitMargin = 100 * time.Millisecond
)

// route identifies connections that can replace each other.
type route struct {
	node, proto string
	addr        string // "" = any
	small       bool   // see InSmallPackets
}

// handshake is one that this host has begun.
type handshake struct {
	conn  net.Conn
	began time.Time
	done  chan struct{}
}

type callerKey struct{}

// withCaller returns ctx for a dial that may outlive caller.
func withCaller(ctx, caller context.Context) context.Context {
	return context.WithValue(ctx, callerKey{}, caller)
}

// callerOf returns the context that ends when nobody waits for a dial any more.
func callerOf(ctx context.Context) context.Context {
	if caller, ok := ctx.Value(callerKey{}).(context.Context); ok {
		return caller
	}
	return ctx
}

// awaitTurn waits until no other handshake on a route makes progress. The caller calls done after its own, on c.
func (p *Port) awaitTurn(ctx context.Context, r route, c net.Conn) (done func(), err error) {
	own := &handshake{conn: c, done: make(chan struct{})}
	for ctx.Err() == nil {
		ahead := p.takeTurn(r, own)
		if ahead == nil {
			return func() { p.endTurn(r, own) }, nil
		}
		select {
		case <-ahead.done:
			// Its connection may yet serve this caller. On a slow host, one more handshake would make that call late.
			if time.Since(ahead.began) > turnRecheck {
				wait.For(ctx, poolDelay)
			}
		case <-time.After(turnRecheck):
		case <-ctx.Done():
		}
	}
	return nil, ctx.Err()
}

// takeTurn returns the handshake to wait for; nil = own may begin.
func (p *Port) takeTurn(r route, own *handshake) *handshake {
	p.mu.Lock()
	defer p.mu.Unlock()
	if ahead := p.handshakes[r]; ahead != nil && !stalled(ahead.conn) {
		return ahead
	}
	own.began = time.Now()
	p.handshakes[r] = own
	return nil
}

func (p *Port) endTurn(r route, own *handshake) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.handshakes[r] == own {
		delete(p.handshakes, r)
	}
	close(own.done)
}

// spawn runs f in a goroutine that [Port.Run] waits for. f must end with p.life. False: the port is closed.
func (p *Port) spawn(f func()) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed {
		p.handlers.Go(f)
	}
	return !p.closed
}

// dialOrInherit connects to node, or takes a connection that came too late for an earlier caller. For HTTP the pool of
// net/http does that.
func (p *Port) dialOrInherit(ctx context.Context, node, proto string) (net.Conn, error) {
	spare := p.spareConns(route{node: node, proto: proto})
	select {
	case c := <-spare:
		return c, nil
	default:
	}
	ctx, leave := context.WithCancel(ctx)
	defer leave()
	own := make(chan net.Conn)
	failed := make(chan error, 1)
	started := p.spawn(func() {
		c, err := p.dial(withCaller(p.life, ctx), node, proto)
		if err != nil {
			failed <- err
			return
		}
		select {
		case own <- c:
		case <-ctx.Done():
			p.offer(c, spare)
		}
	})
	if !started {
		return nil, connectError(node, net.ErrClosed)
	}
	select {
	case c := <-own:
		return c, nil
	case c := <-spare:
		return c, nil
	case err := <-failed:
		return nil, err
	case <-ctx.Done():
		return nil, connectError(node, ctx.Err())
	}
}

// offer passes c to the next caller, or closes it if none comes.
func (p *Port) offer(c net.Conn, spare chan<- net.Conn) {
	ctx, cancel := context.WithTimeout(p.life, lateLimit)
	defer cancel()
	select {
	case spare <- c:
	case <-ctx.Done():
		c.Close()
	}
}

// spareConns returns the channel on which the connections of a route are offered.
func (p *Port) spareConns(r route) chan net.Conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.spares[r] == nil {
		if len(p.spares) >= 2*maxNodes {
			clear(p.spares) // members that are gone
		}
		p.spares[r] = make(chan net.Conn)
	}
	return p.spares[r]
}

// usedConn learns which connection carries a request.
type usedConn struct{ conn atomic.Pointer[peerConn] }

// watch returns the context for that request. got, if not nil, is called when it has a connection.
func (u *usedConn) watch(ctx context.Context, got func()) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		u.conn.Store(info.Conn.(*peerConn))
		if got != nil {
			got()
		}
	}})
}

// outlive runs call, and returns when that does or ctx ends. A call to a slow host then goes on, for its connection.
func (p *Port) outlive(ctx context.Context, node string, call func(context.Context) ([]byte, error)) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	var used usedConn
	late, hangUp := context.WithTimeout(used.watch(context.WithoutCancel(ctx), nil), lateLimit)
	var body []byte
	var err error
	done := make(chan struct{})
	started := p.spawn(func() {
		defer close(done)
		defer hangUp()
		defer context.AfterFunc(p.life, hangUp)()
		body, err = call(late)
	})
	if !started {
		hangUp()
		return nil, net.ErrClosed
	}
	select {
	case <-done:
		return body, err
	case <-ctx.Done():
	}
	c := used.conn.Load()
	isDead := c != nil && stalled(c.plain)
	if isDead {
		p.dropIfSilent(node, ctx.Err())
	}
	if c == nil || isDead || !p.awaitLate(node, done) {
		hangUp()
	}
	return nil, context.Cause(ctx)
}

// awaitLate counts an answer of node as late until done is closed. False: there are too many.
func (p *Port) awaitLate(node string, done <-chan struct{}) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || p.late[node] >= maxLate {
		return false
	}
	p.late[node]++
	p.handlers.Go(func() {
		<-done
		p.mu.Lock()
		defer p.mu.Unlock()
		decrement(p.late, node)
	})
	return true
}

// withCallersDeadline ends the context of a request when its caller stops waiting, since that one does not hang up.
func withCallersDeadline(r *http.Request) (*http.Request, context.CancelFunc) {
	ms, err := strconv.ParseUint(r.Header.Get(waitHeader), 10, 16)
	if err != nil {
		return r, func() {}
	}
	ctx, cancel := context.WithTimeout(r.Context(), time.Duration(ms)*time.Millisecond+waitMargin)
	return r.WithContext(ctx), cancel
}
