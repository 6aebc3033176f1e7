package memnet

import (
	"sync"
	"time"
)

// Instructions that an ARMv6 agent needs, and that a Raspberry Pi Model B+ runs in a second.
const (
	HandshakeCost = 18_000_000
	messageCost   = 500_000
	ModelBPlus    = 250_000_000
)

// tlsHandshake is the first byte of a TLS connection.
const tlsHandshake = 0x16

// processor delays what a host reads from its connections, by the time that it would need for it. It works in the
// order of arrival, and also for a caller that has hung up.
type processor struct {
	mu         sync.Mutex
	speed      int // instructions a second; 0 = work takes no time
	latency    time.Duration
	busyUntil  time.Time
	handshakes int
}

// SetSpeed gives a host a processor that runs so many instructions a second.
func (n *Network) SetSpeed(host string, speed int) {
	p := n.processorOf(host)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.speed = speed
}

// SetLatency delays each message to a host, and no other connection meanwhile.
func (n *Network) SetLatency(host string, latency time.Duration) {
	p := n.processorOf(host)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.latency = latency
}

// Handshakes returns how many TLS handshakes a host has worked on, as client or server.
func (n *Network) Handshakes(host string) int {
	p := n.processorOf(host)
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.handshakes
}

func (n *Network) processorOf(host string) *processor {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.processors[host] == nil {
		n.processors[host] = &processor{}
	}
	return n.processors[host]
}

// process returns when the host has worked off its backlog, and one more message.
func (p *processor) process(isHandshake bool) {
	p.mu.Lock()
	cost := time.Duration(messageCost)
	if isHandshake {
		p.handshakes++
		cost = HandshakeCost
	}
	var wait time.Duration
	if p.speed > 0 {
		wait = max(0, time.Until(p.busyUntil)) + cost*time.Second/time.Duration(p.speed)
		p.busyUntil = time.Now().Add(wait)
	}
	wait += p.latency
	p.mu.Unlock()
	if wait > 0 {
		time.Sleep(wait)
	}
}
