package vip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/avahi/lan"
)

// Some routers ignore gratuitous ARP, and trust their table for 20 minutes. But a host that is asked for its own address
// records the sender, in order to answer (RFC 826). So after a move the holder of the virtual IP sends each neighbour an
// ordinary ARP request from that address, which is called a correction here. Nothing shows which neighbours have a
// stale entry, and a standby has never spoken to most of them, so it asks the whole network.

const (
	// sweepBits limits a sweep to the 1024 addresses around the virtual IP, and maxKnown the neighbours that it takes
	// from the kernel's table.
	sweepBits = 22
	maxKnown  = 1024
	// Two rounds ask all silent addresses, the second one for lost frames. The others ask only the silent routers,
	// which thus get three tries before a sweep takes its time.
	firstSweep  = 2
	secondSweep = 4
)

// correctionPace sets the speed of a correction.
type correctionPace struct {
	batch  int           // requests in each probeWait
	rest   time.Duration // after each batch
	pauses wait.Backoff  // between the rounds
}

// gentlePace sends 8 requests a second. A switch that inspects ARP shuts a port down at 15, by Cisco's default.
var gentlePace = correctionPace{batch: 1, rest: 25 * time.Millisecond, pauses: wait.Backoff{First: time.Second, Longest: 30 * time.Second}}

var errNotHolder = errors.New("this host does not hold the virtual IP")

// neighbour is the recipient of one request.
type neighbour struct {
	ip netip.Addr
	hw net.HardwareAddr // broadcast, until it has answered
}

// correction is the progress in correcting the neighbours after one move.
type correction struct {
	batch    int
	round    int
	link     netlink.Link
	queue    []neighbour         // the rest of this round
	answered map[netip.Addr]bool // has a key for each address that was asked
}

// CorrectNeighbours has [Address.Run] correct the neighbours that ignore announcements, from the beginning. It does not
// wait, and has no effect unless this host holds the address.
func (a *Address) CorrectNeighbours() { wait.Wake(a.correctionDue) }

// runCorrections carries out a correction after each call of CorrectNeighbours, until ctx ends. A correction ends after
// its second sweep if all routers have answered, and as soon as this host no longer holds the address.
func (a *Address) runCorrections(ctx context.Context, pace correctionPace) {
	var c correction
	var next <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.correctionDue:
			c = correction{batch: pace.batch, answered: map[netip.Addr]bool{}}
		case <-next:
		}
		next = nil
		finished, err := a.continueCorrection(ctx, &c)
		if finished || errors.Is(err, errNotHolder) || ctx.Err() != nil {
			continue
		}
		if err != nil {
			c.queue = nil
			if !isNoSocket(err) { // the socket pool has logged that
				a.cfg.Log.Warn("neighbours that ignore announcements were not told where the virtual IP is", "ip", a.IP().String(), "err", err)
			}
		}
		pause := pace.rest
		if len(c.queue) == 0 {
			c.round++
			pause = pace.pauses.After(c.round)
		}
		next = time.After(pause)
	}
}

// continueCorrection sends the next batch of requests, and waits for the answers. It borrows a socket only for that
// long, so that a probe or an announcement does not wait for a sweep.
func (a *Address) continueCorrection(ctx context.Context, c *correction) (finished bool, err error) {
	if len(c.queue) == 0 {
		if err := a.beginRound(c); err != nil || len(c.queue) == 0 {
			return err == nil && c.round >= secondSweep, err
		}
	}
	socket, err := a.openARP(ctx, c.link)
	if err != nil {
		return false, err
	}
	defer socket.close()
	batch := c.queue[:min(len(c.queue), c.batch)]
	if err := a.askAsHolder(socket, batch); err != nil {
		return false, err
	}
	c.queue = c.queue[len(batch):]
	_, err = socket.listen(ctx, probeWait, func(f frame) bool {
		if answered, asked := c.answered[f.senderIP]; asked && !answered && f.op == opReply && f.targetIP == a.IP() {
			c.answered[f.senderIP] = true
			// An access point with proxy ARP answers a broadcast in its station's place, and does not pass it on.
			c.queue = slices.Insert(c.queue, 0, neighbour{f.senderIP, slices.Clone(f.senderHW)})
		}
		return false
	})
	return false, err
}

// beginRound queues the addresses of c's present round that have not answered yet, the routers first.
func (a *Address) beginRound(c *correction) error {
	snap, err := a.takeSnapshot()
	if err != nil {
		return err
	}
	if c.link = snap.linkWith(a.IP()); c.link == nil || len(c.link.Attrs().HardwareAddr) == 0 || !lan.Connected(c.link) {
		return errNotHolder // keepInPlace begins another correction when the address is reachable again
	}
	targets := defaultRouters(c.link)
	if c.round == firstSweep || c.round == secondSweep {
		targets = slices.Concat(targets, knownNeighbours(c.link), snap.addressesAround(a.IP(), c.link))
	}
	skip := map[netip.Addr]bool{}
	for _, own := range snap.addrs {
		skip[toAddr(own.IP)] = true
	}
	for _, ip := range targets {
		if !skip[ip] && !c.answered[ip] {
			skip[ip] = true
			c.answered[ip] = false
			c.queue = append(c.queue, neighbour{ip, broadcast})
		}
	}
	return nil
}

// askAsHolder sends a request from the virtual IP to each neighbour, if this host has the address with the lease, or
// retains it. It holds mu meanwhile, so no request follows the return of Release or Yield.
func (a *Address) askAsHolder(socket *arpSocket, neighbours []neighbour) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	addrs, err := lan.Addresses()
	if err != nil {
		return err
	}
	i := slices.IndexFunc(addrs, func(addr netlink.Addr) bool { return addr.LinkIndex == socket.index && toAddr(addr.IP) == a.IP() })
	for _, n := range neighbours {
		if holds := i >= 0 && (a.isRetained(addrs[i]) || (a.claimed && a.holdsLease())); !holds {
			return errNotHolder
		}
		request := requestFrame(socket.hw, a.IP(), n.ip)
		request.dst = n.hw
		if err := socket.send(request); err != nil {
			return fmt.Errorf("ask %v by ARP: %w", n.ip, err)
		}
	}
	return nil
}

// defaultRouters returns the gateways of the default routes through link.
func defaultRouters(link netlink.Link) (routers []netip.Addr) {
	routes, _ := netlink.RouteList(link, netlink.FAMILY_V4) // an interrupted list may still have the router
	for _, route := range routes {
		if isDefault := route.Dst == nil || route.Dst.IP.IsUnspecified(); isDefault && route.Gw.To4() != nil {
			routers = append(routers, toAddr(route.Gw))
		}
	}
	return routers
}

// knownNeighbours returns the addresses on link for which the kernel has a hardware address, up to maxKnown.
func knownNeighbours(link netlink.Link) (known []netip.Addr) {
	entries, _ := netlink.NeighList(link.Attrs().Index, netlink.FAMILY_V4) // the sweep makes up for an interrupted list
	for _, entry := range entries {
		if len(entry.HardwareAddr) > 0 && entry.State != netlink.NUD_NOARP && len(known) < maxKnown {
			known = append(known, toAddr(entry.IP))
		}
	}
	return known
}

// addressesAround returns the host addresses in the network of link that contains virtualIP. Of a larger network it
// returns only those that share sweepBits with virtualIP.
func (snap snapshot) addressesAround(virtualIP netip.Addr, link netlink.Link) (around []netip.Addr) {
	own := lan.Network{Addrs: snap.addrs}.Of(link)
	i := slices.IndexFunc(own, func(p netip.Prefix) bool { return !p.IsSingleIP() && p.Contains(virtualIP) })
	if i < 0 {
		return nil
	}
	network := own[i].Masked()
	swept := netip.PrefixFrom(virtualIP, max(network.Bits(), sweepBits)).Masked()
	for ip := swept.Addr(); swept.Contains(ip); ip = ip.Next() {
		if ip != network.Addr() && network.Contains(ip.Next()) { // the last one is for broadcasts
			around = append(around, ip)
		}
	}
	return around
}

// toAddr converts an IPv4 address. It returns the zero Addr for any other.
func toAddr(ip net.IP) netip.Addr {
	addr, _ := netip.AddrFromSlice(ip.To4())
	return addr
}
