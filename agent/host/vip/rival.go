package vip

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/avahi/lan"
)

// rivalProbeInterval is how often a master probes for a rival, that is, another device that answers for the address,
// while it knows of none. A router may hand the address to a phone at any time.
const rivalProbeInterval = 30 * time.Second

// Defend probes whether another device also answers for the address. If so, it announces the address again to correct
// the neighbours' ARP tables, and returns that device's hardware address. While no such device is known it probes only
// once per rivalProbeInterval, and returns nil in between.
func (a *Address) Defend(ctx context.Context) (net.HardwareAddr, error) {
	a.mu.Lock()
	due := a.rival.Load() != nil || time.Since(a.rivalProbedAt) >= rivalProbeInterval
	if due {
		a.rivalProbedAt = time.Now()
	}
	a.mu.Unlock()
	if !due {
		return nil, nil
	}
	link, err := a.currentLink()
	if err != nil || !lan.Connected(link) || !a.holdsLease() {
		return nil, err // without the lease the other device is the next master
	}
	owner, err := a.Probe(ctx, link)
	if isNoSocket(err) {
		return nil, nil // the socket pool has logged the error
	}
	if err != nil {
		return nil, err
	}
	a.recordRival(owner)
	if owner == nil {
		return nil, nil
	}
	return owner, a.announce(ctx, link, announcementCount)
}

// recordRival stores which other device answers for the address, nil for none, and logs each change.
func (a *Address) recordRival(owner net.HardwareAddr) {
	if owner == nil {
		if a.rival.Swap(nil) != nil {
			a.cfg.Log.Info("no other host answers for the virtual IP any more", "ip", a.IP().String())
		}
		return
	}
	if previous := a.rival.Swap(&owner); previous == nil || previous.String() != owner.String() {
		a.cfg.Log.Warn("another device also answers for the virtual IP", "ip", a.IP().String(), "by", owner.String())
	}
}

// Probe sends ARP probes on link, and returns the hardware address of another host that answers for the address, or
// nil. It does not find a standby that has borrowed the address, because that answers no probes, nor a lost candidate
// for which only a proxy answers.
func (a *Address) Probe(ctx context.Context, link netlink.Link) (net.HardwareAddr, error) {
	const borrowed = false
	heard, err := a.probe(ctx, link, probeCount, probeWait, borrowed)
	return heard.Owner, err
}

// Heard is the result of a probe: the hardware addresses of other hosts that have the address. A nil field means none.
type Heard struct {
	Owner    net.HardwareAddr // a host that answered the probe, or announced the address
	Borrower net.HardwareAddr // a host that answers only clients, and revealed itself by a marked probe of its own

	proxied net.HardwareAddr // a silent candidate for which a proxy answered
}

// probe sends up to times ARP probes on link, and after each waits up to limit for an owner of the address. It ignores
// this host's own frames. borrowed marks the probes, to tell other candidates that this host has borrowed the address.
// A host whose own marked probe arrives meanwhile is returned as heard.Borrower.
func (a *Address) probe(ctx context.Context, link netlink.Link, times int, limit time.Duration, borrowed bool) (heard Heard, err error) {
	socket, err := a.openARP(ctx, link)
	if err != nil {
		return heard, fmt.Errorf("ask which host has the virtual IP %v: %w", a.IP(), err)
	}
	defer socket.close()
	isOwnHardware, err := ownHardwareAddrs()
	if err != nil {
		return heard, fmt.Errorf("ask which host has the virtual IP %v: %w", a.IP(), err)
	}
	request := probeFrame(socket.hw, a.IP())
	request.unleased = borrowed
	showsOwner := func(f frame) bool {
		if isOwnHardware[f.senderHW.String()] {
			return false
		}
		if f.unleased && f.targetIP == a.IP() {
			heard.Borrower = slices.Clone(f.senderHW)
		}
		return f.showsOwner(a.IP())
	}
	for range times {
		deadline := time.Now().Add(limit)
		if err := socket.send(request); err != nil {
			return heard, fmt.Errorf("ask which host has the virtual IP %v: %w", a.IP(), err)
		}
		isReply := false // a proxy sends only replies
		heard.Owner, err = socket.listen(ctx, limit, func(f frame) bool {
			isReply = f.op == opReply
			return showsOwner(f)
		})
		if card := heard.Owner; card != nil && isReply {
			if heard.Owner, err = a.checkAnswer(ctx, socket, card, deadline, showsOwner); heard.Owner == nil {
				heard.proxied = card
			}
		}
		if heard.Owner != nil || err != nil {
			break
		}
	}
	return heard, err
}

// AllHardwareAddrs returns the hardware addresses at which this host may answer for the address: those of its connected
// LAN interfaces.
func (a *Address) AllHardwareAddrs() (addresses []string) {
	if _, lanLinks, err := lan.Links(); err == nil {
		for _, link := range lanLinks {
			if hw := link.Attrs().HardwareAddr.String(); lan.Connected(link) && !slices.Contains(addresses, hw) {
				addresses = append(addresses, hw)
			}
		}
	}
	return addresses
}

// ownHardwareAddrs returns the set of this host's hardware addresses. Linux answers ARP for an address on every
// interface, so with a cable and Wi-Fi in one network, a probe on one interface is answered by the other.
func ownHardwareAddrs() (map[string]bool, error) {
	links, _, err := lan.Links()
	own := map[string]bool{}
	for _, link := range links {
		own[link.Attrs().HardwareAddr.String()] = true
	}
	return own, err
}
