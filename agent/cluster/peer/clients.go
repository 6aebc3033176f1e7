package peer

import (
	"fmt"
	"net"
	"sync"
)

// Limits of clients. They have a share of the connections of their own, so that they never take a
// member's place.
const (
	maxClients   = 32
	maxPerClient = 8
)

// clientConn is the connection of an access.
type clientConn struct {
	*peerConn
	access Access
}

// Access returns the access that the client's certificate names.
func (c *clientConn) Access() (name, serial string) { return c.access.Name, c.access.Serial }

// clientListener returns the connections of accesses.
type clientListener struct {
	chanListener
	once sync.Once
}

// Close ends Accept; the port takes no more clients.
func (l *clientListener) Close() error {
	l.once.Do(func() { close(l.done) })
	return nil
}

// Clients returns a listener for the connections of people's programs. Each connection has a
// method Access() (name, serial string).
func (p *Port) Clients() net.Listener { return p.clients }

// promoteClient turns the place of an unknown peer into that of an access.
func (p *slot) promoteClient(x Access) error {
	a, key := p.a, "access "+x.Name // no node has a blank in its name
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.nodes[key] >= maxPerClient {
		return fmt.Errorf("the access %s has %d connections already", x.Name, maxPerClient)
	}
	if a.clients >= maxClients {
		return fmt.Errorf("%d clients are connected already", maxClients)
	}
	p.releaseLocked()
	p.node, p.client, p.released = key, true, false
	a.nodes[key]++
	a.clients++
	return nil
}
