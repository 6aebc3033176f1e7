package memnet

import "sync/atomic"

// Strand loses all further data of the connections that a host has now, and tells neither end. New connections work.
// Together with [Network.SetFirewall] that is a route through a tunnel whose far end masquerades.
func (n *Network) Strand(host string) {
	n.strand(func(c *conn) bool { return c.from == host || c.to == host })
}

// StrandCallsTo does the same to the connections that the host has accepted.
func (n *Network) StrandCallsTo(host string) {
	n.strand(func(c *conn) bool { return c.dialled && c.to == host })
}

func (n *Network) strand(hits func(*conn) bool) {
	lost := new(atomic.Bool)
	lost.Store(true)
	n.mu.Lock()
	var streams []*stream
	for c := range n.conns {
		if c.from != c.to && hits(c) {
			streams = append(streams, c.in, c.out)
		}
	}
	n.mu.Unlock()
	for _, q := range streams {
		q.mu.Lock()
		q.cut = lost
		q.mu.Unlock()
	}
}
