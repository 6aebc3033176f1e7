package peer

import (
	"context"
	"fmt"
	"maps"
	"net"
	"sync"
	"time"
)

// Gossip tells where a node is. When a node's address changes, gossip needs seconds to tell it, and
// the lease may end before. But the node itself connects to the others at once from its new
// address, and authenticates. So the address that it came from last is tried as well.

// secondDelay is the head start of the address that gossip tells.
const secondDelay = 250 * time.Millisecond

// lastIPs holds the address from which each node connected last.
type lastIPs struct {
	mu sync.Mutex
	ip map[string]string // by node
}

// note notes the address from which node authenticated. It reports whether that address is new.
func (w *lastIPs) note(node string, from net.Addr) bool {
	ip := ipOf(from)
	w.mu.Lock()
	defer w.mu.Unlock()
	before, known := w.ip[node]
	if before == ip || !known && len(w.ip) >= maxNodes {
		return false
	}
	if w.ip == nil {
		w.ip = map[string]string{}
	}
	w.ip[node] = ip
	return known
}

// alternative returns another address (host:port) at which node may be, beside addr; "" = none.
func (w *lastIPs) alternative(node, addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return ""
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if ip := w.ip[node]; ip != "" && ip != host {
		return net.JoinHostPort(ip, port)
	}
	return ""
}

// noteAddress notes the address from which node authenticated. If it is new, connections to the old
// one are dead or soon will be, so the idle ones are closed.
func (p *Port) noteAddress(node string, from net.Addr) {
	p.presences.note(node, Proven)
	if p.cfg.Heard != nil {
		p.cfg.Heard(node)
	}
	if p.lastIPs.note(node, from) {
		p.dropIdle(node)
	}
}

// Callers returns the address from which each node connected last, by node.
func (p *Port) Callers() map[string]string {
	p.lastIPs.mu.Lock()
	defer p.lastIPs.mu.Unlock()
	return maps.Clone(p.lastIPs.ip)
}

// dialEither connects to node at one of two addresses. It tries the second when the first has
// failed or not answered for a while.
func (p *Port) dialEither(ctx context.Context, first, second, node, proto string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		c   net.Conn
		err error
	}
	results := make(chan result, 2)
	try := func(addr string) {
		c, err := p.dialAt(ctx, addr, node, proto)
		results <- result{c, err}
	}
	wait := time.NewTimer(secondDelay)
	defer wait.Stop()
	next := wait.C
	go try(first)
	var errs []error
	for open := 1; open > 0; {
		var r result
		select {
		case <-next:
			open, next = open+1, nil
			go try(second)
			continue
		case r = <-results:
			open--
		}
		if r.err == nil {
			cancel() // ends the other attempt
			for ; open > 0; open-- {
				if late := <-results; late.err == nil {
					late.c.Close()
				}
			}
			return r.c, nil
		}
		errs = append(errs, r.err)
		if next != nil && ctx.Err() == nil {
			open, next = open+1, nil
			go try(second)
		}
	}
	if len(errs) == 2 {
		return nil, fmt.Errorf("%w; nor at the address it came from last: %w", errs[0], errs[1])
	}
	return nil, errs[0]
}

// Knock opens a plain connection to the port of node, and closes it. Each of the node's addresses gets limit. At the one
// that it came from last it must authenticate, since that may belong to a member which masquerades for it.
func (p *Port) Knock(ctx context.Context, node string, limit time.Duration) error {
	addr, err := p.cfg.Resolve(node)
	if err != nil {
		return err
	}
	first, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	c, err := p.cfg.Dial(first, "tcp", addr)
	if err == nil {
		c.Close()
		return nil
	}
	second := p.lastIPs.alternative(node, addr)
	if second == "" {
		return err
	}
	ctx, cancel = context.WithTimeout(ctx, limit)
	defer cancel()
	return p.Meet(ctx, second, node)
}
