package peer

import (
	"bytes"
	"crypto/x509"
	"errors"
	"net"
	"time"
)

// remote is the authenticated node at the other end of a connection; empty until the handshake
// ends.
type remote struct {
	node string
	cert *x509.Certificate
}

// track adds a plain connection to those that Close closes. False: the port is closed.
func (p *Port) track(c net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false
	}
	p.open[c] = remote{}
	return true
}

// setRemote sets the other end of a connection. False: the port is closed.
func (p *Port) setRemote(c net.Conn, node string, cert *x509.Certificate) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.open[c]; !ok {
		return false
	}
	p.open[c] = remote{node, cert}
	return true
}

// untrack removes a connection that is closed.
func (p *Port) untrack(c net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.open, c)
}

// DropNode closes all connections with node, in both directions: it is not accepted any more, or
// has to show its certificate again.
func (p *Port) DropNode(node string) {
	p.mu.Lock()
	var conns []net.Conn
	for c, peer := range p.open {
		if peer.node == node {
			conns = append(conns, c)
		}
	}
	t := p.transports[node]
	p.mu.Unlock()
	for _, c := range conns {
		c.Close()
	}
	if t != nil {
		t.CloseIdleConnections()
	}
}

// DropAll closes all connections with members, so that this host shows them its new certificate.
func (p *Port) DropAll() {
	p.mu.Lock()
	nodes := map[string]bool{}
	for _, peer := range p.open {
		nodes[peer.node] = true
	}
	p.mu.Unlock()
	delete(nodes, "")
	for node := range nodes {
		p.DropNode(node)
	}
}

// Shun closes all connections with node, and refuses new ones in both directions for a while.
func (p *Port) Shun(node string, during time.Duration) {
	p.mu.Lock()
	if p.shunned == nil || len(p.shunned) >= maxNodes {
		p.shunned = map[string]time.Time{}
	}
	p.shunned[node] = time.Now().Add(during)
	p.mu.Unlock()
	p.DropNode(node)
}

// Shunned reports whether connections with node are refused at the moment.
func (p *Port) Shunned(node string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	until, ok := p.shunned[node]
	return ok && time.Now().Before(until)
}

// errShunned is the reason for that refusal.
var errShunned = errors.New("there are no connections with it for a while, because it is to be removed")

// Recheck closes the connections of peers that the rules, which have changed, would refuse now. A
// member is known by its key: which CA signed its certificate matters only to its next connection.
func (p *Port) Recheck() {
	id := p.cfg.Identity
	keys := map[string][]byte{}
	if r := id.rules.Load(); r != nil {
		keys = r.Keys
	}
	p.mu.Lock()
	var bad []net.Conn
	for c, peer := range p.open {
		if peer.cert == nil || bytes.Equal(keys[peer.node], KeySum(peer.cert)) {
			continue
		}
		if _, err := id.verifyNode(peer.cert, time.Now()); err != nil {
			bad = append(bad, c)
		}
	}
	p.mu.Unlock()
	for _, c := range bad {
		c.Close()
	}
}

// Moved closes the connections from an address that this host has lost: nothing arrives there any
// more, and neither side would notice.
func (p *Port) Moved(from string) {
	var gone []net.Conn
	p.mu.Lock()
	for c := range p.open {
		if ipOf(c.LocalAddr()) == from {
			gone = append(gone, c)
		}
	}
	p.mu.Unlock()
	for _, c := range gone {
		c.Close()
	}
}
