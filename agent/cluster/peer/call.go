package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/util/hangup"
)

// smallCluster is the number of members up to which the connections between them take little memory.
const smallCluster = 16

const (
	dialTimeout  = 5 * time.Second
	maxErrorText = 1 << 10
	maxNodes     = 128 // nodes to remember something of; more than a cluster has
	// maxToNode stays below the other side's maxPerNode, to leave room for raft.
	maxToNode = 24
)

// StatusError reports an answer with another status than 200 or 204.
type StatusError struct {
	Node, Path string
	Status     int    // HTTP status
	Message    string // the other side's, one line of at most 1 KiB
	Code       string // the value of [CodeHeader]
}

// CodeHeader has the kind of a refusal, an api.FailureCode.
const CodeHeader = "Relevo-Code"

// FailureCode lets api.FailureOf find the kind of the other side's error.
func (e *StatusError) FailureCode() string { return e.Code }

func (e *StatusError) Error() string {
	if e.Status == http.StatusNotFound {
		return "relevo on " + e.Node + " does not know this call: upgrade it"
	}
	if e.Status == http.StatusServiceUnavailable && e.Message != "" { // a refusal: people need the reason, not the route
		return e.Node + " says: " + e.Message
	}
	s := fmt.Sprintf("%s on %s: %d %s", e.Path, e.Node, e.Status, http.StatusText(e.Status))
	if e.Message != "" {
		s += ": " + e.Message
	}
	return s
}

// dial connects to node and verifies that node answers.
func (p *Port) dial(ctx context.Context, node, proto string) (net.Conn, error) {
	if err := ValidNode(node); err != nil {
		return nil, err
	}
	addr, err := p.cfg.Resolve(node)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: its address is not known: %w", node, err)
	}
	if second := p.lastIPs.alternative(node, addr); second != "" {
		return p.dialEither(ctx, addr, second, node, proto)
	}
	return p.dialAt(ctx, addr, node, proto)
}

// dialAt connects to node at an address, and verifies that node answers there.
func (p *Port) dialAt(ctx context.Context, addr, node, proto string) (net.Conn, error) {
	if p.Shunned(node) {
		return nil, connectError(node, errShunned)
	}
	c, done, err := p.connect(ctx, route{node: node, proto: proto, addr: addr, small: WantsSmallPackets(ctx)})
	if err != nil {
		return nil, connectError(node, err)
	}
	defer done()
	ctx, cancel := context.WithTimeout(ctx, lateLimit)
	defer cancel()
	conf := p.cfg.Identity.mutualTLS(node, proto)
	if proto == ProtoWhy {
		conf = p.cfg.Identity.askWhyTLS()
	}
	tc := tls.Client(c, conf)
	if proto != ProtoWhy { // which accepts any certificate
		p.presences.note(node, Perhaps)
	}
	switch err = tc.HandshakeContext(ctx); {
	case proto == ProtoWhy:
	case err == nil:
		p.presences.note(node, Proven)
	case !mayBeMember(err):
		p.presences.note(node, Absent)
	}
	if err == nil && tc.ConnectionState().NegotiatedProtocol != proto {
		err = fmt.Errorf("it does not speak %s: does it run another version of relevo?", proto)
	}
	if err == nil && proto != ProtoWhy {
		err = p.authorizeConn(node, proto, tc.ConnectionState().PeerCertificates[0])
	}
	if err == nil && !p.setRemote(c, node, tc.ConnectionState().PeerCertificates[0]) {
		err = net.ErrClosed
	}
	if err != nil {
		p.noteRefusal(node, err)
		p.untrack(c)
		c.Close()
		return nil, fmt.Errorf("connect to %s at %s: %w", node, addr, explain(err))
	}
	life, end := context.WithCancel(context.Background())
	conn := &peerConn{Conn: tc, plain: c, life: life, node: node}
	conn.cert = tc.ConnectionState().PeerCertificates[0]
	conn.closed = sync.OnceFunc(func() {
		p.untrack(c)
		end()
	})
	return conn, nil
}

// connect opens a plain connection, and waits until its handshake may begin. The caller calls done after that.
func (p *Port) connect(ctx context.Context, r route) (c net.Conn, done func(), err error) {
	caller := callerOf(ctx)
	waiting, cancel := context.WithTimeout(caller, lateLimit)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	dialing, cancelDial := context.WithTimeout(waiting, dialTimeout)
	defer cancelDial()
	if c, err = p.cfg.Dial(dialing, "tcp", r.addr); err != nil {
		return nil, nil, err
	}
	if !p.track(c) {
		c.Close()
		return nil, nil, fmt.Errorf("the peer port is closed: %w", net.ErrClosed)
	}
	setTimeouts(c)
	if done, err = p.awaitTurn(waiting, r, c); err != nil {
		p.untrack(c)
		c.Close()
		return nil, nil, err
	}
	return c, done, nil
}

func connectError(node string, err error) error { return fmt.Errorf("connect to %s: %w", node, err) }

// Meet verifies that node answers at an address (host:port) with its certificate.
func (p *Port) Meet(ctx context.Context, addr, node string) error {
	c, err := p.dialAt(ctx, addr, node, ProtoHTTP)
	if err != nil {
		return err
	}
	return c.Close()
}

// explain adds the likely cause to a TLS error about a certificate.
func explain(err error) error {
	var unknown x509.UnknownAuthorityError
	switch {
	case errors.Is(err, ErrUnknownCA):
		return fmt.Errorf("%w (the CA was changed while that host, or this one, was away: `relevo token create --replace` on a server and `relevo join` let it in again)", err)
	case errors.As(err, &unknown):
		return fmt.Errorf("%w (it belongs to another cluster)", err)
	case isRefusal(err):
		return fmt.Errorf("%w (it does not accept our certificate: is it of another cluster, was this host removed, or the CA changed without it? its journal says more)", err)
	}
	return err
}

// transport returns the transport that keeps the connections to one node. Every node has its own,
// so that the connections to a silent node can be dropped without touching the others.
func (p *Port) transport(node string) (*http.Transport, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, net.ErrClosed
	}
	if t := p.transports[node]; t != nil {
		return t, nil
	}
	if len(p.transports) >= maxNodes {
		return nil, fmt.Errorf("more than %d nodes were called", maxNodes)
	}
	t := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return p.dial(ctx, node, ProtoHTTP)
		},
		MaxConnsPerHost:        maxToNode,
		MaxIdleConnsPerHost:    4,
		IdleConnTimeout:        p.idleTimeout(),
		ResponseHeaderTimeout:  30 * time.Second,
		MaxResponseHeaderBytes: 16 << 10,
		DisableCompression:     true,
	}
	p.transports[node] = t
	return t, nil
}

// idleTimeout returns how long an unused connection is kept: less than on the server, which would close it under a
// request. After a boot every member has called every other, and in a large cluster those connections take megabytes
// and most of the traffic, for keepalive.
func (p *Port) idleTimeout() time.Duration {
	if r := p.cfg.Identity.rules.Load(); r != nil && len(r.Keys) > smallCluster {
		return 75 * time.Second // outlasts a poll that comes once a minute
	}
	return 4 * time.Minute
}

type patientKey struct{}

// Patiently returns a context whose calls wait for an answer until it ends, and not only for half a minute. TCP still
// notices a host that has gone.
func Patiently(ctx context.Context) context.Context {
	return context.WithValue(ctx, patientKey{}, true)
}

// Do sends a request to node, over a kept connection if there is one. Of the request's URL only
// path and query count. The caller closes the body of the answer. The request's context limits
// everything, reading the body included. A connection whose request failed is not used again;
// after a time-out the idle ones to that node are dropped, too. Do follows no redirects.
func (p *Port) Do(node string, req *http.Request) (*http.Response, error) {
	if err := ValidNode(node); err != nil {
		return nil, err
	}
	t, err := p.transport(node)
	if err != nil {
		return nil, fmt.Errorf("call %s: %w", node, err)
	}
	if req.Context().Value(patientKey{}) != nil || WantsSmallPackets(req.Context()) {
		t = t.Clone()
		t.ResponseHeaderTimeout = 0
		t.DisableKeepAlives = true
	}
	needsConn, hasConn := context.WithCancel(req.Context())
	defer hasConn()
	var used usedConn
	var refused atomic.Bool
	gotConn := func() { // It runs before the request is written, which may hold a secret.
		if conn := used.conn.Load(); p.needsServer(req) && p.cfg.Identity.rank(node, conn.cert) < Server {
			refused.Store(true)
			conn.plain.Close()
		}
		hasConn()
	}
	r := req.WithContext(used.watch(withCaller(req.Context(), needsConn), gotConn)) // a copy: the caller's request stays as it is
	r.URL = &url.URL{Scheme: "http", Host: node, Path: req.URL.Path, RawPath: req.URL.RawPath, RawQuery: req.URL.RawQuery}
	r.Host = node // the scheme is http because the dialler does the TLS
	sent := time.Now()
	res, err := t.RoundTrip(r)
	if err != nil && refused.Load() {
		return nil, ErrNoServer
	}
	if err != nil {
		if used.conn.Load() != nil {
			p.dropIfSilent(node, err)
		}
		p.noteRefusal(node, err)
		return nil, explain(err)
	}
	if time.Since(sent) < ClocksAgree/2 { // else this process was held up, and the date may be that old
		p.cfg.Identity.Clock.note(node, res.Header, !p.Guest(node))
	}
	return res, nil
}

// Stream works like [Port.Do], for a request whose body may wait for the answer, or for a slow disk.
func (p *Port) Stream(node string, req *http.Request) (*http.Response, error) {
	return p.Do(node, hangup.Guard(req))
}

// dropIfSilent closes the idle connections to a node that did not answer in time: if it lost its
// power, they are dead as well.
func (p *Port) dropIfSilent(node string, err error) {
	var ne net.Error
	if errors.Is(err, context.DeadlineExceeded) || errors.As(err, &ne) && ne.Timeout() {
		p.dropIdle(node)
	}
}

// dropIdle closes the idle connections to a node.
func (p *Port) dropIdle(node string) {
	p.mu.Lock()
	t := p.transports[node]
	p.mu.Unlock()
	if t != nil {
		t.CloseIdleConnections()
	}
}

// PostJSON sends in to path on node and decodes the answer into out. Each may be nil: nothing to
// send, no answer wanted. Both are limited to [MaxBody] bytes. Errors name node and path; an
// error that the other side returned is a [*StatusError].
func (p *Port) PostJSON(ctx context.Context, node, path string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return fmt.Errorf("%s on %s: the request: %w", path, node, err)
	}
	if len(body) > MaxBody {
		return fmt.Errorf("%s on %s: the request has %d bytes, and %d are allowed", path, node, len(body), MaxBody)
	}
	header := http.Header{}
	post := func(ctx context.Context) ([]byte, error) { return p.post(ctx, node, path, header, body) }
	var answer []byte
	// Short calls are those that are repeated. A long one, such as an order, ends when its caller hangs up.
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < lateLimit {
		header.Set(waitHeader, strconv.FormatInt(time.Until(deadline).Milliseconds(), 10))
		answer, err = p.outlive(ctx, node, post)
	} else {
		answer, err = post(ctx)
	}
	if _, refused := errors.AsType[*StatusError](err); refused {
		return err
	}
	if err != nil {
		return fmt.Errorf("%s on %s: %w", path, node, err)
	}
	if out == nil {
		return nil
	}
	if err := json.Unmarshal(answer, out); err != nil {
		// The error quotes the input: a number may be as long as the whole answer.
		return fmt.Errorf("%s on %s: invalid response: %s", path, node, oneLine([]byte(err.Error()), maxErrorText))
	}
	return nil
}

// post sends JSON, and returns the body of the answer.
func (p *Port) post(ctx context.Context, node, path string, header http.Header, body []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = header
	// No agent reads Content-Type or User-Agent, and each header costs an ARMv6 board thousands of instructions.
	req.Header["User-Agent"] = nil
	req.Header.Set("Date", p.cfg.Identity.Clock.Local().UTC().Format(http.TimeFormat))
	res, err := p.Do(node, req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK && res.StatusCode != http.StatusNoContent {
		msg, _ := io.ReadAll(io.LimitReader(res.Body, maxErrorText))
		return nil, &StatusError{node, path, res.StatusCode, oneLine(msg, maxErrorText), res.Header.Get(CodeHeader)}
	}
	// Read it to the end: otherwise the connection could not be used again.
	answer, err := io.ReadAll(io.LimitReader(res.Body, MaxBody+1))
	switch {
	case err != nil:
		p.dropIfSilent(node, err)
		return nil, fmt.Errorf("read the response: %w", err)
	case len(answer) > MaxBody:
		return nil, fmt.Errorf("its answer has more than %d bytes", MaxBody)
	}
	return answer, nil
}
