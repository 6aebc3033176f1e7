package vip

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/agent/util/wait"
)

// An access point with proxy ARP answers for its stations, with their hardware addresses, also for one that has just
// died. Its answer looks exactly like the station's own. A probe therefore disregards an answer, but only if all of this
// holds:
//
//   - The hardware address is a candidate's. A foreign device may sleep behind the proxy, and still has the address.
//   - That host neither accepts nor refuses a TCP connection, and sends no ARP request of its own.
//   - A decoy is answered in its name, which proves the proxy. Without that, the host may be alive behind a firewall.

// decoySender is the sender of a decoy: an ARP request that Linux never answers, because it comes from a multicast
// address. A proxy looks only at the target. This group is reserved for documentation, so nobody uses it.
var decoySender = netip.AddrFrom4([4]byte{233, 252, 0, 1})

const (
	// decoyDelay lets a live host answer the connection first, which spares the LAN the decoy.
	decoyDelay = 20 * time.Millisecond
	// connectLimit is longer than a probe. A late answer counts for a later probe, as it does with ARP.
	connectLimit = time.Second
	// proofValidity is how long an answered decoy proves the proxy. One that learns of the move between a probe and its
	// decoy answers only the probe, which would make a borrower give the address up.
	proofValidity = 10 * time.Second
)

// Candidates tells an [Address] about the other hosts that may have it.
type Candidates interface {
	// Addresses returns their own addresses, also those of lost hosts.
	Addresses() []netip.Addr
	// Answers reports whether a TCP connection to ip is accepted or refused within limit.
	Answers(ctx context.Context, ip netip.Addr, limit time.Duration) bool
}

// observation records when something was seen of the host with a hardware address.
type observation struct {
	card net.HardwareAddr
	at   time.Time
}

// isOf reports whether o, which may be nil, concerns card and was made at since or later.
func (o *observation) isOf(card net.HardwareAddr, since time.Time) bool {
	return o != nil && bytes.Equal(o.card, card) && !o.at.Before(since)
}

// checkAnswer returns the owner of the address, after an ARP reply has named card. That is card, unless the reply was a
// proxy's. Then it is another host that sends a frame for which showsOwner is true, or nil. checkAnswer listens until
// deadline, and at least for probeWait.
func (a *Address) checkAnswer(ctx context.Context, socket *arpSocket, card net.HardwareAddr, deadline time.Time, showsOwner func(frame) bool) (net.HardwareAddr, error) {
	began := time.Now()
	target := a.candidateWith(card, socket.index)
	if !target.IsValid() {
		return card, nil
	}
	// A connection to the virtual IP shows more, since a live host may have given the address up. But it does not
	// leave a host that has the address itself.
	held, err := a.Held()
	a.mu.Lock()
	if err == nil && !held && !a.placed {
		target = a.IP()
	}
	a.mu.Unlock()
	answered := make(chan struct{})
	go func() {
		if !a.cfg.Candidates.Answers(ctx, target, connectLimit) {
			return
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		// If this host has taken the address meanwhile, the answer may be its own.
		if target != a.IP() || !a.placed {
			a.lastSignOfLife.Store(&observation{card, time.Now()})
			close(answered)
		}
	}()
	lives := func() bool { return a.lastSignOfLife.Load().isOf(card, began) }
	if wait.ForOr(ctx, decoyDelay, answered); lives() {
		return card, nil
	}
	if err := socket.send(requestFrame(socket.hw, decoySender, a.IP())); err != nil {
		return nil, fmt.Errorf("ask whether %v itself has the virtual IP %v: %w", card, a.IP(), err)
	}
	owner, err := socket.listen(ctx, max(time.Until(deadline), probeWait-decoyDelay), func(f frame) bool {
		switch {
		case !bytes.Equal(f.senderHW, card):
			return showsOwner(f)
		case f.op == opReply && f.targetIP == decoySender:
			a.lastDecoyAnswer.Store(&observation{card, time.Now()})
		}
		return f.op == opRequest && bytes.Equal(f.src, card)
	})
	proxied := a.lastDecoyAnswer.Load().isOf(card, began.Add(-proofValidity))
	if owner != nil || err != nil || (proxied && !lives()) {
		return owner, err
	}
	return card, nil
}

// candidateWith returns the own address of the candidate that has the hardware address card, by the kernel's table for
// the interface with that index. It returns the zero Addr if there is none.
func (a *Address) candidateWith(card net.HardwareAddr, index int) netip.Addr {
	if a.cfg.Candidates == nil {
		return netip.Addr{}
	}
	candidates := a.cfg.Candidates.Addresses()
	entries, _ := netlink.NeighList(index, netlink.FAMILY_V4) // without an entry the answer counts
	for _, entry := range entries {
		if ip := toAddr(entry.IP); bytes.Equal(entry.HardwareAddr, card) && slices.Contains(candidates, ip) {
			return ip
		}
	}
	return netip.Addr{}
}
