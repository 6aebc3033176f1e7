package domains

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/services/dns"
	"relevo.dev/relevo/agent/util/wait"
)

// serveDNS answers at dns.listen until ctx ends. A port that is taken ends no agent.
func (e *Manager) serveDNS(ctx context.Context) {
	at := e.cluster.Config.DNS.Listen
	for at != "" {
		if err := e.listenDNS(ctx, at); err != nil && ctx.Err() == nil {
			e.noteProblem("dns", fmt.Errorf("DNS is not answered at %s: %w", at, err),
				"`sudo ss -lntup` shows who has the port; set dns.listen to this host's own address or to another port, then `sudo systemctl restart relevo`")
		}
		if !wait.For(ctx, 5*time.Second) {
			return
		}
	}
}

func (e *Manager) listenDNS(ctx context.Context, at string) error {
	udp, err := net.ListenPacket("udp", at)
	if err != nil {
		return err
	}
	defer udp.Close()
	tcp, err := net.Listen("tcp", at)
	if err != nil {
		return err
	}
	defer tcp.Close()
	e.noteProblem("dns", nil, "")
	clients := &dnsClients{extraNetworks: e.cluster.Config.DNS.Allow}
	return dns.Server{Zone: func() *dns.Zone { return e.view.Load().zone() }, Left: e.listTimeLeft, Allowed: clients.mayAsk, Count: func(result string) {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.questions[result]++
	}}.Serve(ctx, udp, tcp)
}

// listTimeLeft implements [names.Left].
func (e *Manager) listTimeLeft(domain string) time.Duration {
	for _, r := range e.book().Active() {
		if r.Name == domain {
			return e.peers.get(r.ID).end - e.cluster.Clock()
		}
	}
	return 0
}

// dnsClients knows who may ask: the networks of this host, and those of dns.allow. DNS has all services, so another
// domain must not get it.
type dnsClients struct {
	extraNetworks []string

	mu       sync.Mutex
	networks []netip.Prefix
	readAt   time.Time
}

func (c *dnsClients) mayAsk(addr netip.Addr) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.readAt) > 10*time.Second {
		c.networks, c.readAt = nil, time.Now()
		for _, text := range append(localNetworks(), c.extraNetworks...) {
			if p, err := netip.ParsePrefix(text); err == nil {
				c.networks = append(c.networks, p)
			}
		}
	}
	return slices.ContainsFunc(c.networks, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// localNetworks leaves out tunnels, which may lead to another domain, and what cannot be read now.
func localNetworks() (out []string) {
	cards, _ := net.Interfaces()
	for _, card := range cards {
		if card.Flags&net.FlagPointToPoint != 0 {
			continue
		}
		addrs, _ := card.Addrs()
		for _, a := range addrs {
			out = append(out, a.String())
		}
	}
	return out
}
